//! Tests of elections: readable scripts and single rules. `zk-sim` runs elections under faults.

mod links;
mod rules;
mod script;
mod tally;
