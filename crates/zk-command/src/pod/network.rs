//! The sockets of a pod: reports, the Kubernetes API, and the health check of its own server.
#![expect(clippy::disallowed_methods, reason = "it opens sockets")]

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::future::{abortable, join_all, try_join_all};
use futures::{FutureExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::timeout;
use zk_client::{StoreFile, TlsConfig};

use super::decisions::{VolumeContent, list_wanted};
use super::files::read_text;
use super::names::{PodId, PodIds};
use super::report::{
    MESSAGE_BYTES_MAX, PodReport, PodReports, PodState, REPORT_PORT, ReportRequest,
};
use super::{ChartPod, REQUEST_TIMEOUT};
use crate::security::Connector;

const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ADMIN_PORT: u16 = 8080;
const HTTP_ANSWER_BYTES_MAX: u64 = 1 << 20;
/// The time for each of the two steps of a report. Both fit into the caller's [`REQUEST_TIMEOUT`].
const REPORT_STEP_TIMEOUT: Duration = Duration::from_secs(2);
const OPEN_REPORTS_MAX: usize = 256;
/// Name servers cache answers, and the cluster may have several of them.
const NAME_LOOKUPS: usize = 6;

impl ChartPod {
    /// Requests all reports at the same time.
    pub(super) async fn request_reports(&self, ids: impl Iterator<Item = PodId>) -> PodReports {
        let requests = ids.map(async |id| {
            let report = timeout(REQUEST_TIMEOUT, self.request_report(id)).await;
            (id, report.ok().flatten())
        });
        join_all(requests).await.into_iter().collect()
    }

    async fn request_report(&self, id: PodId) -> Option<PodReport> {
        let request = ReportRequest {
            caller: self.id,
            addresses: self.addresses.clone(),
        };
        let socket = TcpStream::connect((self.names.host(id), REPORT_PORT)).await;
        let text = exchange(socket.ok()?, &request.to_string(), MESSAGE_BYTES_MAX).await;
        PodReport::parse(&text.ok()?, id)
    }

    /// Ends only if the port fails.
    pub(super) async fn answer_reports(&self) -> Result<()> {
        let any = if self.addresses.iter().any(IpAddr::is_ipv6) {
            IpAddr::from(Ipv6Addr::UNSPECIFIED)
        } else {
            IpAddr::from(Ipv4Addr::UNSPECIFIED)
        };
        let listener = TcpListener::bind((any, REPORT_PORT)).await?;
        let answers = serve_newest(&listener, OPEN_REPORTS_MAX, async |socket| {
            // A caller without a valid request, or one that has gone, needs no answer.
            let _unanswered = self.answer_report(socket).await;
        });
        answers.await.context("cannot accept requests for reports")
    }

    async fn answer_report(&self, mut socket: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        let mut line = String::new();
        let mut reader = BufReader::new((&mut socket).take(MESSAGE_BYTES_MAX));
        timeout(REPORT_STEP_TIMEOUT, reader.read_line(&mut line)).await??;
        let request = ReportRequest::parse(&line).context("the request is not valid")?;
        let finds_caller = timeout(REPORT_STEP_TIMEOUT, self.finds_caller(&request));
        let (finds_caller, state) = tokio::join!(finds_caller, self.read_state());
        let report = PodReport {
            id: self.id,
            finds_caller: finds_caller.unwrap_or(false),
            state,
        };
        Ok(socket.write_all(report.to_string().as_bytes()).await?)
    }

    async fn finds_caller(&self, request: &ReportRequest) -> bool {
        for _ in 0..NAME_LOOKUPS {
            let found = lookup_host((self.names.host(request.caller), REPORT_PORT)).await;
            let found = found.into_iter().flatten().map(|address| address.ip());
            if !request.matches(&found.collect::<Vec<_>>()) {
                return false;
            }
        }
        true
    }

    /// Volumes that cannot be read may have data. `zk pod serve` logs that error.
    pub(super) async fn read_state(&self) -> PodState {
        if matches!(self.files.inspect_volumes(), Ok(VolumeContent::Empty)) {
            return PodState::Empty;
        }
        let check = async {
            let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, ADMIN_PORT)).await?;
            send_get(socket, "/readyz", "").await
        };
        match timeout(REPORT_STEP_TIMEOUT, check).await {
            Ok(Ok(HttpAnswer { status: 200, .. })) => PodState::Serving,
            _ => PodState::Stopped,
        }
    }

    /// The servers that the ensemble should have.
    pub(super) async fn read_wanted(&self) -> Result<PodIds> {
        let voters = self.read_replicas(&self.names.voter_set).await?;
        let observers = self.read_replicas(&self.names.observer_set()).await?;
        Ok(list_wanted(voters, observers))
    }

    /// Returns those of `ids` that have a PVC.
    pub(super) async fn find_pvcs(&self, ids: PodIds) -> Result<PodIds> {
        let pvcs = format!(
            "/api/v1/namespaces/{}/persistentvolumeclaims",
            self.namespace
        );
        let requests = ids.into_iter().map(async |id| {
            let pvc = read_object(&format!("{pvcs}/{}", self.names.pvc(id))).await?;
            anyhow::Ok(pvc.map(|_| id))
        });
        let found = try_join_all(requests).await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn read_replicas(&self, set: &str) -> Result<u8> {
        let namespace = &self.namespace;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}/scale");
        parse_replicas(read_object(&path).await?.as_deref())
    }
}

/// Serves each connection until `count_max` newer ones have arrived. So idle connections
/// never block the port.
async fn serve_newest(
    listener: &TcpListener,
    count_max: usize,
    serve: impl AsyncFn(TcpStream),
) -> io::Result<()> {
    let mut newest = VecDeque::new();
    let sockets = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
    let served = sockets.try_for_each_concurrent(None, |(socket, _)| {
        let (serving, handle) = abortable(serve(socket));
        newest.push_back(handle);
        if newest.len() > count_max
            && let Some(oldest) = newest.pop_front()
        {
            oldest.abort();
        }
        serving.map(|_| Ok(()))
    });
    served.await
}

#[derive(Debug, Deserialize)]
struct ScaleObject {
    spec: ScaleSpec,
}

#[derive(Debug, Deserialize)]
struct ScaleSpec {
    /// Kubernetes leaves out a zero.
    #[serde(default)]
    replicas: u8,
}

/// A StatefulSet that does not exist has no replicas.
fn parse_replicas(scale: Option<&str>) -> Result<u8> {
    let Some(scale) = scale else { return Ok(0) };
    let scale: ScaleObject = serde_json::from_str(scale).context("the replicas are not valid")?;
    Ok(scale.spec.replicas)
}

/// Returns `None` if the object does not exist. Kubernetes renews the token, so each call reads it.
async fn read_object(path: &str) -> Result<Option<String>> {
    let request = async {
        let account = Path::new(ACCOUNT_DIR);
        let token = read_text(&account.join("token"))?;
        let tls = TlsConfig::default().trust_store(StoreFile::new(account.join("ca.crt")));
        // Kubernetes promises a valid certificate only for this address.
        let variable = |name| std::env::var(name).with_context(|| format!("cannot read {name}"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?.parse()?;
        let socket = Connector::new(Some(tls))?.connect(&host, port).await?;
        let authority = match host.parse() {
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) => format!("{host}:{port}"),
        };
        let token = token.trim();
        let headers = format!("Host: {authority}\r\nAuthorization: Bearer {token}\r\n");
        send_get(socket, path, &headers).await?.into_object()
    };
    let answer = timeout(REQUEST_TIMEOUT, request).await;
    let answer = answer.unwrap_or_else(|late| Err(late.into()));
    answer.with_context(|| format!("cannot read {path} from the Kubernetes API"))
}

#[derive(Debug)]
struct HttpAnswer {
    status: u16,
    body: String,
}

impl HttpAnswer {
    fn parse(text: &str) -> Option<Self> {
        let (head, body) = text.split_once("\r\n\r\n")?;
        Some(Self {
            status: head.split(' ').nth(1)?.parse().ok()?,
            body: body.to_owned(),
        })
    }

    fn into_object(self) -> Result<Option<String>> {
        match self.status {
            200 => Ok(Some(self.body)),
            404 => Ok(None),
            status => bail!("status {status}: {}", self.body.trim()),
        }
    }
}

/// With HTTP 1.0, the body has no chunks, and ends with the connection.
async fn send_get(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    headers: &str,
) -> Result<HttpAnswer> {
    let request = format!("GET {path} HTTP/1.0\r\n{headers}\r\n");
    let text = exchange(socket, &request, HTTP_ANSWER_BYTES_MAX).await?;
    HttpAnswer::parse(&text).context("the answer is not HTTP")
}

async fn exchange(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    answer_bytes_max: u64,
) -> Result<String> {
    socket.write_all(request.as_bytes()).await?;
    socket.flush().await?;
    let (mut reader, mut answer) = (socket.take(answer_bytes_max), String::new());
    reader.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_connection_displaces_the_oldest_idle_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut idle = TcpStream::connect(address).await.unwrap();
        let _newer = TcpStream::connect(address).await.unwrap();
        let serving = serve_newest(&listener, 1, async |mut socket| {
            drop(socket.read_u8().await)
        });
        tokio::select! {
            result = serving => panic!("{result:?}"),
            end = idle.read_u8() => assert!(end.is_err()),
        }
    }

    #[test]
    fn only_a_complete_answer_of_the_api_gives_replicas() {
        for (status, body, replicas) in [
            ("200 OK", r#"{"spec": {"replicas": 3}}"#, Some(3)),
            (
                "200 OK",
                r#"{"spec": {}, "status": {"replicas": 3}}"#,
                Some(0),
            ),
            ("404 Not Found", "{}", Some(0)),
            ("200 OK", r#"{"spec": {"replicas": 3"#, None),
            ("200 OK", "{}", None),
            ("403 Forbidden", r#"{"spec": {}}"#, None),
        ] {
            let answer = HttpAnswer::parse(&format!("HTTP/1.0 {status}\r\nA: b\r\n\r\n{body}"));
            let object = answer.unwrap().into_object();
            let parsed = object.and_then(|scale| parse_replicas(scale.as_deref()));
            assert_eq!(parsed.ok(), replicas, "{status} {body}");
        }
    }
}
