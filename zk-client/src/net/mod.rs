//! From a connect string to an open connection. This module does not know sessions or requests.

pub(crate) mod connect_string;
pub(crate) mod dial;
pub(crate) mod host_list;
pub(crate) mod linger;
#[cfg(feature = "sasl")]
pub(crate) mod login;
pub(crate) mod probe;
pub(crate) mod problem_log;
pub(crate) mod resolve;
#[cfg(feature = "srv")]
mod srv;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub(crate) mod transport;
