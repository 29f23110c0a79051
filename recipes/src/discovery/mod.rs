//! Service discovery: the instances of a service, the choice among them, and their records in DNS.

mod ddns;
#[cfg(feature = "tonic")]
mod grpc;
mod host_name;
mod provider;
mod registration;
mod registry;
mod strategy;
#[cfg(feature = "tower")]
mod tower_service;

pub use ddns::{Ddns, DdnsOptions, Record, RecordType};
#[cfg(feature = "tonic")]
pub use grpc::{ChannelOptions, GrpcChannel};
pub use provider::{Chosen, Provider, ProviderOptions};
pub use registration::Registration;
pub use registry::Registry;
pub use serde_json::Value;
pub use strategy::{
    ByZone, Candidate, LeastLoaded, Random, RoundRobin, Sticky, Strategy, Weighted,
};
#[cfg(feature = "tower")]
pub use tower_service::BalancedService;

pub use crate::layout::{ServiceInstance, ServiceType, UriPart, UriSpec};

/// Returns a share of `count`, rounded down.
#[expect(clippy::cast_possible_truncation, reason = "at most the count")]
fn share_of(count: usize, share: f64) -> usize {
    (count as f64 * share) as usize
}
