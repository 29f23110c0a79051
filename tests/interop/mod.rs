//! Tests with Apache ZooKeeper's server and tools, Curator, kazoo and a browser.

mod apache_data;
mod apache_tools;
mod backup;
mod configuration;
mod console;
mod curator;
mod differential;
mod doctor;
mod extensions;
mod failover;
mod four_letter;
mod four_letter_members;
mod harness;
mod kazoo;
mod learners;
mod mixed;
mod observer_masters;
mod protection;
mod quarantine;
pub(crate) mod recipes;
mod reconfig;
mod scenarios;
mod secure_clients;
mod secure_quorum;
mod state;
mod swap;
mod zkcli;
