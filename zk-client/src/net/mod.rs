//! From a connect string to an open connection. This module does not know sessions or requests.

pub(crate) mod connect_string;
pub(crate) mod dial;
pub(crate) mod host_list;
#[cfg(feature = "sasl")]
pub(crate) mod login;
pub(crate) mod resolve;
pub(crate) mod security;
#[cfg(feature = "srv")]
mod srv;
pub(crate) mod transport;
