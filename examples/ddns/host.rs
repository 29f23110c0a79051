//! A host of the web service. It registers itself.

use std::time::Duration;

use serde_json::json;
use zk_client::Client;
use zk_recipes::{Registry, ServiceInstance};

use crate::{SERVICES_PATH, WEB_SERVICE};

/// Registers the host until the process is killed or replaced.
pub(crate) async fn run(servers: &str, id: &str, address: &str, weight: u16) -> anyhow::Result<()> {
    let zk = Client::builder()
        .servers(servers)
        // After this time, the records of a killed host are removed.
        .disconnect_timeout(Duration::from_secs(1))
        .connect()
        .await?;
    let host = ServiceInstance::new(WEB_SERVICE, id)
        .address(address)
        .port(80);
    let host = host.payload(json!({ "weight": weight }));
    let registration = Registry::new(&zk, SERVICES_PATH).register(host)?;
    registration.ready().await?;
    println!("is registered with the address {address}");
    // An outage does not end the registration. Another process with the same id does.
    Err(registration.ended().await.into())
}
