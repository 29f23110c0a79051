//! All integration tests. They are one binary, so the dependencies are linked only once.

mod elections;
mod failovers;
mod injected;
mod simulations;
mod slowness;
mod targeted_faults;
