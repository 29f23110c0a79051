//! HTTP requests to the admin port of this server or of Apache's server.
#![expect(clippy::disallowed_methods, reason = "connects to the admin port")]

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use zk_proto::SessionId;

use super::{BackupArgs, PendingFile};
use crate::args::GlobalOptions;
use crate::error::usage_error;
use crate::security::Connector;

const RATE_LIMIT_RETRY_DELAY: Duration = Duration::from_millis(350);
/// The longest JSON answer. A list of 100,000 connections has about 60 MB.
const JSON_BYTES_MAX: usize = 256 << 20;
const TIMEOUT_MESSAGE: &str = "no answer in time: check the server, or raise --timeout";

pub(super) struct AdminClient {
    address: String,
    host: String,
    connector: Connector,
    command_path: String,
    authorization: String,
    /// Limits each wait for the server, but not the whole download.
    timeout: Duration,
}

impl AdminClient {
    pub(super) fn new(
        options: &GlobalOptions,
        args: &BackupArgs,
        host: &str,
    ) -> crate::error::Result<Self> {
        let port = args.admin_port;
        let tls = options.client_config()?.tls;
        let has_certificate =
            args.admin_https && tls.as_ref().is_some_and(|it| it.key_store.is_some());
        Ok(Self {
            host: host.to_owned(),
            connector: Connector::new(args.admin_https.then(|| tls.unwrap_or_default()))?,
            address: if host.contains(':') {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            },
            command_path: args.admin_path.trim_end_matches('/').to_owned(),
            authorization: match options.auth.as_slice() {
                [] if has_certificate => "x509".to_owned(),
                [] => "ip".to_owned(),
                [(scheme, proof)] => format!("{scheme} {proof}"),
                _ => return usage_error("the admin port accepts only one --auth"),
            },
            timeout: options.timeout,
        })
    }

    /// Whether the session is connected to this server. The request contains no credentials.
    pub(super) async fn has_session(&self, session: SessionId) -> Result<bool> {
        let answer = self.read_json(self.get("connections", None).await?).await?;
        let lists = ["connections", "secure_connections"].map(|name| answer.get(name)?.as_array());
        let mut ids =
            (lists.into_iter().flatten().flatten()).map(|connection| connection.get("session_id"));
        Ok(ids.any(|id| id.and_then(Value::as_i64) == Some(session.0)))
    }

    pub(super) async fn download_snapshot(&self, file: &mut PendingFile) -> Result<()> {
        let mut response = self.request_snapshot().await?;
        let size = response.headers().get("snapshot_size");
        let size = size.and_then(|size| size.to_str().ok()?.parse::<u64>().ok());
        let Some(size) = size.filter(|_| response.status().is_success()) else {
            let advice = match response.status() {
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "access denied (see --auth)",
                StatusCode::OK => "no snapshot (Apache's server needs version 3.9)",
                _ => "no snapshot",
            };
            self.read_json(response).await.context(advice)?;
            bail!(advice);
        };
        let style = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {eta} left")?;
        let bar = ProgressBar::new(size).with_style(style);
        while let Some(chunk) = self.next_chunk(&mut response).await? {
            file.append(&chunk)?;
            bar.inc(chunk.len() as u64);
        }
        ensure!(
            bar.position() == size,
            "received {} bytes, expected {size}",
            bar.position()
        );
        Ok(())
    }

    async fn request_snapshot(&self) -> Result<Response<Incoming>> {
        let start = Instant::now();
        loop {
            let response = self
                .get("snapshot?streaming=true", Some(&self.authorization))
                .await?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS || start.elapsed() > self.timeout
            {
                return Ok(response);
            }
            sleep(RATE_LIMIT_RETRY_DELAY).await;
        }
    }

    async fn get(&self, command: &str, authorization: Option<&str>) -> Result<Response<Incoming>> {
        let mut request = Request::get(format!("{}/{command}", self.command_path))
            .header(header::HOST, &self.address);
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let response = async {
            let stream = TcpStream::connect(&self.address).await.context(
                "cannot connect (check --admin-port; without admin.serverAddress, the port is \
                 open only on localhost)",
            )?;
            let stream = self.connector.secure(stream, &self.host).await?;
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            // The task ends with the response, which also reports the errors of the connection.
            tokio::spawn(connection);
            Ok(sender.send_request(request.body(String::new())?).await?)
        };
        timeout(self.timeout, response)
            .await
            .context(TIMEOUT_MESSAGE)?
    }

    /// Reads an answer. Fails if its status or its field `error` reports an error.
    async fn read_json(&self, mut response: Response<Incoming>) -> Result<Value> {
        let (status, mut body) = (response.status(), Vec::new());
        while let Some(chunk) = self.next_chunk(&mut response).await? {
            body.extend_from_slice(&chunk);
            ensure!(
                body.len() <= JSON_BYTES_MAX,
                "the answer exceeds {JSON_BYTES_MAX} bytes"
            );
        }
        let answer: Value = serde_json::from_slice(&body).with_context(|| {
            format!("status {status} without JSON (check --admin-port and --admin-path)")
        })?;
        if let Some(error) = answer.get("error").and_then(Value::as_str) {
            bail!("{error}");
        }
        ensure!(status.is_success(), "status {status}");
        Ok(answer)
    }

    async fn next_chunk(&self, response: &mut Response<Incoming>) -> Result<Option<Bytes>> {
        let frame = timeout(self.timeout, response.frame())
            .await
            .context(TIMEOUT_MESSAGE)?;
        Ok(frame.transpose()?.and_then(|frame| frame.into_data().ok()))
    }
}

impl fmt::Display for AdminClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the admin port {}", self.address)
    }
}
