//! Tests of the public interface. They are one binary, so shared code is compiled only once.

mod attribute;
mod client;
mod ensemble;
mod proxy;
mod server;
