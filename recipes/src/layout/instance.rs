//! Instances of services, in the format of Curator's service discovery and Spring Cloud ZooKeeper.
//!
//! ```text
//!  <base>/<service>/<id>   {"name":"web","id":"1","address":"10.0.0.1","port":80,"sslPort":null,
//!                           "payload":null,"registrationTimeUTC":1665578260810,
//!                           "serviceType":"DYNAMIC","uriSpec":null}
//! ```

use std::fmt;

use bytes::Bytes;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use zk_client::__private::{decode_json, skip_byte_order_mark};
use zk_client::{Codec, CodecError, Decoder, Json};

use super::json::{patch_object, read_variant_or_default, set_fields};

/// An instance of a service.
///
/// The payload can have any type that `serde` can serialize as JSON. Java programs also write the
/// name of their class into a field `@class`, and need this field to read the payload. A [`Value`]
/// keeps this field.
///
/// If you read an instance from a registry and write it again, it keeps the digits of long numbers,
/// and [the fields that its payload type does not know](Json#updates).
///
/// ```
/// use zk_recipes::ServiceInstance;
/// let instance = ServiceInstance::new("web", "host-1")
///     .address("10.0.0.1")
///     .port(80)
///     .payload(serde_json::json!({ "zone": "a" }));
/// let json = serde_json::to_string(&instance)?;
/// assert!(json.starts_with(r#"{"name":"web","id":"host-1","address":"10.0.0.1","port":80"#));
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[must_use = "an instance is registered with a Registry"]
#[non_exhaustive]
pub struct ServiceInstance<P = Value> {
    /// The name of the service.
    pub name: String,
    /// The id of the instance, unique within the service.
    pub id: String,
    /// The host name or IP address.
    pub address: Option<String>,
    /// The port. Some programs write -1 for a port that is switched off, which reads as `None`.
    #[serde(default, deserialize_with = "read_port")]
    pub port: Option<u16>,
    /// The port for TLS.
    #[serde(default, deserialize_with = "read_port")]
    pub ssl_port: Option<u16>,
    /// Data that the application defines.
    pub payload: Option<P>,
    /// When the instance was registered, in ms since the Unix epoch.
    #[serde(rename = "registrationTimeUTC", default)]
    pub registration_time_ms: i64,
    /// How long the instance stays registered.
    #[serde(default, deserialize_with = "read_variant_or_default")]
    pub service_type: ServiceType,
    /// How to build a URI for the instance.
    pub uri_spec: Option<UriSpec>,
    /// Whether clients should use the instance. Curator writes this field only on request, and
    /// treats a missing field as `true`.
    #[serde(default = "default_enabled", skip_serializing_if = "is_true")]
    pub enabled: bool,
    /// The fields of other programs, which a write must keep.
    #[serde(flatten)]
    unknown_fields: Map<String, Value>,
    #[serde(skip)]
    source: SourceJson,
}

/// Leaves out the JSON from which the instance was read, because that repeats the fields.
impl<P: fmt::Debug> fmt::Debug for ServiceInstance<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceInstance")
            .field("name", &self.name)
            .field("id", &self.id)
            .field("address", &self.address)
            .field("port", &self.port)
            .field("ssl_port", &self.ssl_port)
            .field("payload", &self.payload)
            .field("registration_time_ms", &self.registration_time_ms)
            .field("service_type", &self.service_type)
            .field("uri_spec", &self.uri_spec)
            .field("enabled", &self.enabled)
            .field("unknown_fields", &self.unknown_fields)
            .finish()
    }
}

/// The JSON from which an instance was read, if any. It has the digits that a [`Value`] rounds.
#[derive(Clone, Default)]
struct SourceJson(Bytes);

/// Instances are equal if their fields are.
impl PartialEq for SourceJson {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for SourceJson {}

impl SourceJson {
    /// Nothing of the old payload belongs into a new one, which can have another type.
    fn without_payload(self) -> Self {
        // An instance that was not read has no JSON.
        let json = set_fields(&self.0, &json!({ "payload": null })).unwrap_or_default();
        Self(json.into())
    }
}

/// How long an instance stays registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum ServiceType {
    /// Until its process stops.
    #[default]
    Dynamic,
    /// Like `Dynamic`, but the server appends a number to the id.
    DynamicSequential,
    /// Until a client removes it.
    Static,
    /// Until a client removes it.
    Permanent,
}

/// How to build a URI from fixed text and variables such as `scheme`, `address` and `port`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UriSpec {
    /// The parts in order.
    pub parts: Vec<UriPart>,
}

/// A part of a [`UriSpec`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UriPart {
    /// The text, or the name of the variable.
    pub value: String,
    /// Whether this part is a variable.
    pub variable: bool,
}

impl UriSpec {
    /// Parses a template such as `{scheme}://{address}:{port}`.
    #[must_use]
    pub fn new(template: &str) -> Self {
        let parts = template.split_inclusive(['{', '}']).map(|part| UriPart {
            value: part.trim_end_matches(['{', '}']).to_owned(),
            variable: part.ends_with('}'),
        });
        let parts = parts.filter(|part| !part.value.is_empty()).collect();
        Self { parts }
    }
}

/// Reads a port. A number outside the range of ports counts as missing.
fn read_port<'de, D: Deserializer<'de>>(json: D) -> Result<Option<u16>, D::Error> {
    let number = Option::<i64>::deserialize(json)?;
    Ok(number.and_then(|number| number.try_into().ok()))
}

const fn default_enabled() -> bool {
    true
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "the signature that serde asks for"
)]
const fn is_true(enabled: &bool) -> bool {
    *enabled
}

impl ServiceInstance {
    /// Returns an instance without an address.
    pub fn new(name: impl Into<String>, id: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            id: id.into(),
            address: None,
            port: None,
            ssl_port: None,
            payload: None,
            registration_time_ms: 0,
            service_type: ServiceType::default(),
            uri_spec: None,
            enabled: true,
            unknown_fields: Map::new(),
            source: SourceJson::default(),
        }
    }

    /// Whether clients should use the instance: it is enabled, and Spring Cloud's
    /// `metadata.instance_status` in its payload is missing or `UP`.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        let payload = self.payload.as_ref();
        let status = payload.and_then(|json| json.pointer("/metadata/instance_status")?.as_str());
        self.enabled && status.is_none_or(|text| text.is_empty() || text.eq_ignore_ascii_case("UP"))
    }
}

impl<P> ServiceInstance<P> {
    /// The URI of the instance for a scheme, or `None` without an address or a port. For `https`,
    /// it prefers the [`ssl_port`](Self::ssl_port).
    ///
    /// ```
    /// let web = zk_recipes::ServiceInstance::new("web", "host-1").address("::1").port(80);
    /// assert_eq!(web.uri("http").unwrap(), "http://[::1]:80");
    /// ```
    #[must_use]
    pub fn uri(&self, scheme: &str) -> Option<String> {
        let address = self.address.as_deref()?;
        let ssl_port = self.ssl_port.filter(|_| scheme == "https");
        let port = ssl_port.or(self.port)?;
        Some(if address.contains(':') && !address.starts_with('[') {
            format!("{scheme}://[{address}]:{port}")
        } else {
            format!("{scheme}://{address}:{port}")
        })
    }

    /// Sets the host name or IP address.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    /// Sets the port.
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Sets whether clients should use the instance.
    pub fn enabled(mut self, enabled: bool) -> Self {
        self.enabled = enabled;
        self
    }

    /// Sets the payload, and with it the type of the payload.
    pub fn payload<Q>(self, payload: Q) -> ServiceInstance<Q> {
        ServiceInstance {
            name: self.name,
            id: self.id,
            address: self.address,
            port: self.port,
            ssl_port: self.ssl_port,
            registration_time_ms: self.registration_time_ms,
            service_type: self.service_type,
            uri_spec: self.uri_spec,
            enabled: self.enabled,
            unknown_fields: self.unknown_fields,
            source: self.source.without_payload(),
            payload: Some(payload),
        }
    }
}

/// Whether the znode at `path` is an instance: its data is an object with a name and an id, and
/// with the name of its service or a time of registration. Its other fields can have any type.
#[must_use]
pub fn is_service_instance(path: &str, data: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct InstanceHead {
        name: String,
        #[serde(rename = "id")]
        _id: String,
        #[serde(rename = "registrationTimeUTC")]
        registration_time: Option<IgnoredAny>,
    }

    let service = path.rsplit('/').nth(1);
    let is_object =
        skip_byte_order_mark(data).is_ok_and(|json| json.trim_ascii_start().starts_with(b"{"));
    is_object
        && decode_json(data).is_ok_and(|head: InstanceHead| {
            head.registration_time.is_some() || Some(&*head.name) == service
        })
}

/// Fails unless the znode [is an instance](is_service_instance).
pub(crate) fn check_service_instance(path: &str, data: &[u8]) -> crate::Result<()> {
    if is_service_instance(path, data) {
        return Ok(());
    }
    Err(crate::Error::ForeignZnode {
        path: path.to_owned(),
        expected: "an instance of a service",
    })
}

/// Decodes the data of an instance's znode.
pub(crate) fn decode_instance<P: DeserializeOwned>(
    json: &Bytes,
) -> Result<ServiceInstance<P>, CodecError> {
    let mut instance: ServiceInstance<P> = Json.decode(json)?;
    instance.source = SourceJson(json.clone());
    Ok(instance)
}

/// Encodes an instance, with all that it had when it was read.
pub(crate) fn encode_instance<P: Serialize + DeserializeOwned>(
    instance: &ServiceInstance<P>,
) -> Result<Bytes, CodecError> {
    Json.encode_update(&instance.source.0, instance)
}

/// Applies the difference between `old` and `new` to the stored JSON of an instance. Its payload
/// also loses the fields that the payload's type has read and does not write, such as an alias.
pub(crate) fn patch_instance(stored: &[u8], old: &[u8], new: &[u8]) -> crate::Result<Vec<u8>> {
    #[derive(Serialize, Deserialize)]
    struct OnlyPayload {
        payload: Option<Box<RawValue>>,
    }
    let select_payload = |instance: &[u8]| {
        serde_json::to_vec(&decode_json::<OnlyPayload>(instance)?).map_err(CodecError::new)
    };
    let patched = patch_object(stored, old, new)?;
    patch_object(&patched, &select_payload(&patched)?, &select_payload(new)?)
}

/// Returns JSON for a tool. It has the stored digits, but the ports and the type as a client reads
/// them.
///
/// # Errors
/// As [`Codec::encode_update`].
pub fn format_instance<P: Serialize + DeserializeOwned>(
    instance: &ServiceInstance<P>,
) -> crate::Result<String> {
    let as_read = json!({
        "port": instance.port,
        "sslPort": instance.ssl_port,
        "serviceType": instance.service_type,
    });
    let json = set_fields(&encode_instance(instance)?, &as_read)?;
    Ok(String::from_utf8(json).map_err(CodecError::new)?)
}

/// Whether both texts are instances with the same time of registration.
pub(crate) fn is_same_registration(first: &[u8], second: &[u8]) -> bool {
    let decode = decode_json::<ServiceInstance>;
    match (decode(first), decode(second)) {
        (Ok(first), Ok(second)) => first.registration_time_ms == second.registration_time_ms,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An instance as Spring Cloud ZooKeeper writes it.
    const SPRING_INSTANCE_JSON: &str = concat!(
        r#"{"name":"payment","id":"0546","address":"localhost","port":8004,"sslPort":null,"#,
        r#""payload":{"@class":"org.springframework.cloud.zookeeper.discovery.ZookeeperInstance","#,
        r#""id":"application-1","metadata":{},"name":"payment"},"#,
        r#""registrationTimeUTC":1665578260810,"#,
        r#""serviceType":"DYNAMIC","uriSpec":{"parts":[{"value":"scheme","variable":true},"#,
        r#"{"value":"://","variable":false},{"value":"address","variable":true}]}}"#,
    );

    #[test]
    fn a_spring_instance_round_trips_byte_for_byte() {
        let instance: ServiceInstance = serde_json::from_str(SPRING_INSTANCE_JSON).unwrap();
        assert_eq!(instance.port, Some(8004));
        assert!(instance.enabled);
        assert_eq!(
            serde_json::to_string(&instance).unwrap(),
            SPRING_INSTANCE_JSON
        );
    }

    #[test]
    fn a_disabled_instance_has_the_field_enabled() {
        let mut instance = ServiceInstance::<Value>::new("web", "1");
        instance.enabled = false;
        let json = serde_json::to_string(&instance).unwrap();
        assert!(
            json.ends_with(r#""uriSpec":null,"enabled":false}"#),
            "{json}"
        );
        assert_eq!(
            serde_json::from_str::<ServiceInstance>(&json).unwrap(),
            instance
        );
    }
}
