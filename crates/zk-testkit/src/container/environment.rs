//! The variables that choose the Docker engine, and what happens to containers after a test.

use std::env;

use testcontainers::TestcontainersError;
use testcontainers::bollard::Docker;
use testcontainers::core::client::docker_client_instance;

/// With different values of these, two processes cannot share an ensemble.
pub(super) const ENGINE_VARIABLES: [&str; 3] = [
    "DOCKER_HOST",
    "TESTCONTAINERS_HOST_OVERRIDE",
    "TESTCONTAINERS_COMMAND",
];

const HAS_TLS: bool = cfg!(any(
    feature = "container-tls-ring",
    feature = "container-tls-aws-lc"
));

/// The client that `testcontainers` uses.
pub(super) async fn connect_to_engine() -> Result<Docker, TestcontainersError> {
    check_tls_settings(|name| env::var(name).unwrap_or_default(), HAS_TLS)
        .map_err(TestcontainersError::other)?;
    Ok(docker_client_instance().await?)
}

/// Whether containers and networks stay after the test.
pub(super) fn keeps_containers() -> bool {
    env::var("TESTCONTAINERS_COMMAND").is_ok_and(|command| command == "keep")
}

/// Docker's own client uses TLS if `DOCKER_TLS_VERIFY` or `DOCKER_TLS` has any value.
/// `testcontainers` speaks plain text unless the first is `1` and it has a crypto provider.
fn check_tls_settings(
    variable: impl Fn(&str) -> String,
    has_tls: bool,
) -> Result<(), &'static str> {
    match variable("DOCKER_TLS_VERIFY").as_str() {
        "" if variable("DOCKER_TLS").is_empty() => Ok(()),
        "" => Err("DOCKER_TLS is not supported: set DOCKER_TLS_VERIFY=1 for TLS"),
        "1" if !has_tls => Err(
            "DOCKER_TLS_VERIFY needs the feature container-tls-ring or container-tls-aws-lc of \
             zk-testkit",
        ),
        "1" if variable("DOCKER_CERT_PATH").is_empty() => Err(
            "DOCKER_TLS_VERIFY needs DOCKER_CERT_PATH, the directory of ca.pem, cert.pem and \
             key.pem",
        ),
        "1" => Ok(()),
        _ => Err(
            "DOCKER_TLS_VERIFY has another value than 1: set it to 1 for TLS, or unset it for \
             plain text",
        ),
    }
}
