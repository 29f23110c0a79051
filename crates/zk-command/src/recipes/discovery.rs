//! `zk discover`: prints services and their instances.

use serde_json::json;
use serde_json::value::RawValue;
use zk_recipes::__private::format_instance;
use zk_recipes::{Registry, ServiceInstance};

use crate::error::Result;
use crate::output::{Escaped, Printer, TextOrJson, to_json_line};
use crate::session::CliSession;

/// A user's JSON, which keeps its bytes. A `Value` would round long numbers.
type RawJson = Box<RawValue>;

/// Prints the services, or the instances of one service.
pub(crate) async fn discover_services(
    session: &CliSession,
    out: Printer,
    base: String,
    service: Option<String>,
) -> Result {
    let registry = Registry::<RawJson>::new(session.chroot_handle(), base);
    let Some(service) = service else {
        for name in registry.services().await? {
            out.print(&TextOrJson {
                json: json!({ "service": name }),
                text: name,
            })?;
        }
        return Ok(());
    };
    for instance in registry.instances(&service).await? {
        let ServiceInstance {
            id, address, port, ..
        } = &instance;
        let address = address.as_deref().unwrap_or("-");
        let port = port.map_or_else(|| "-".to_owned(), |port| port.to_string());
        let tls_port = instance.ssl_port.map(|port| format!("\tTLS port {port}"));
        let tls_port = tls_port.unwrap_or_default();
        // The codec refuses a payload that is nested too deeply, which must not end the list.
        let json = format_instance(&instance).or_else(|_| serde_json::to_string(&instance));
        out.print(&TextOrJson {
            text: format!("{}\t{}:{port}{tls_port}", Escaped(id), Escaped(address)),
            json: to_json_line(&json.map_err(anyhow::Error::from)?),
        })?;
    }
    Ok(())
}
