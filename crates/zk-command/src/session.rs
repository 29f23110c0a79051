//! The session of the commands, and the watches that they set.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;
use zk_client::{
    Client, ClientBuilder, Handle, RetryPolicy, SessionEnd, State, WatchEnd, WatchItem,
};
use zk_proto::WatcherType;

use crate::credentials::check_login;
use crate::error::{CliError, Result, print_notice};
use crate::options::GlobalOptions;
use crate::probe;

/// The znode that contains the membership.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// The time limit for closing the session, which is one write. After it, the session expires.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which zk prints why it is still waiting.
pub(crate) const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(1);

/// The highest number of events that can wait to be printed.
pub(crate) const QUEUED_EVENTS_MAX: usize = 1024;

/// A client that was created from the options. Its session runs on the library's threads, so it
/// survives a verb that waits for the reader of its output.
#[derive(Debug)]
pub(crate) struct CliSession {
    /// The whole tree, including `/zookeeper`.
    root: Client,
    /// The tree below the path in `--server`.
    zk: Client,
    watches: Vec<ActiveWatch>,
    events: mpsc::Sender<WatchItem>,
    options: GlobalOptions,
}

/// A watch. A task forwards its events. When this value is dropped, the task forwards the events
/// that have already arrived, and then ends.
#[derive(Debug)]
struct ActiveWatch {
    path: String,
    kind: WatcherType,
    stop: oneshot::Sender<Infallible>,
    source: WatchSource,
}

/// The events of a watch. The session's thread does not wait for the task that forwards them, so a
/// removal cannot leave it to that task to drop the watch.
#[derive(Clone)]
struct WatchSource(Arc<Mutex<BoxStream<'static, WatchItem>>>);

impl WatchSource {
    fn lock(&self) -> MutexGuard<'_, BoxStream<'static, WatchItem>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn next(&self) -> Option<WatchItem> {
        poll_fn(|context| self.lock().poll_next_unpin(context)).await
    }

    /// Drops the watch, and keeps the events that have arrived. Returns whether it was still set.
    fn remove_watch(&self) -> bool {
        let mut arrived = Vec::new();
        let was_set = loop {
            match unconstrained(self.next()).now_or_never() {
                Some(Some(item)) => arrived.push(item),
                Some(None) => break false,
                None => break true,
            }
        };
        *self.lock() = stream::iter(arrived).boxed();
        was_set
    }
}

impl std::fmt::Debug for WatchSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WatchSource")
    }
}

impl CliSession {
    /// Connects to a server. If no server accepts connections, this fails after a second, unless
    /// the options allow a longer wait.
    pub(crate) async fn open(
        options: &GlobalOptions,
        events: mpsc::Sender<WatchItem>,
    ) -> Result<Self> {
        let servers = options.servers()?;
        let hosts: Vec<String> = servers.hosts().iter().map(ToString::to_string).collect();
        let mut builder =
            ClientBuilder::from_config(options.client_config()?).servers(hosts.join(","));
        if let Some(acl) = &options.default_acl {
            builder = builder.default_acl(acl.0.clone());
        }
        for (scheme, auth) in options.logins()? {
            builder = builder.auth(scheme, auth);
        }
        let mut connecting = pin!(builder.connect());
        let probed = async {
            tokio::time::sleep(WAIT_NOTICE_DELAY).await;
            Ok::<_, CliError>(probe::probe_servers(&options.connector()?, servers.hosts()).await)
        };
        let root = tokio::select! {
            connected = &mut connecting => connected?,
            probed = probed => {
                let probed = probed?;
                if probed.is_every_server_down && !options.waitforconnection {
                    return Err(probed.into_error());
                }
                let limit = if options.waits_forever {
                    "as long as it takes".to_owned()
                } else {
                    humantime::format_duration(options.timeout).to_string()
                };
                let what = format_args!("{}; trying for {limit}", probed.text);
                print_notice(options.json, what);
                connecting.await?
            }
        };
        let zk = root
            .chroot(servers.chroot())
            .map_err(|error| CliError::Usage(format!("--server: {error}")))?;
        Ok(Self {
            root,
            zk,
            watches: Vec::new(),
            events,
            options: options.clone(),
        })
    }

    /// Adds a login to the session.
    pub(crate) async fn add_auth(&self, scheme: String, auth: String) -> Result {
        check_login(&scheme, &auth).map_err(|error| CliError::Usage(error.to_owned()))?;
        self.options.check_tls_for_login()?;
        Ok(self.root.add_auth(scheme, auth).await?)
    }

    /// Prints a message whenever there has been no connection for a while.
    pub(crate) fn report_outages(&self) -> impl Future<Output = Infallible> + use<> {
        let zk = self.root.clone();
        let json = self.options.json;
        async move {
            let mut changes = zk.states();
            loop {
                let outage = match zk.state() {
                    State::Suspended => Some("connection lost; trying to reconnect"),
                    State::Connecting => Some("session expired; trying to open a new one"),
                    _ => None,
                };
                let change = match outage {
                    None => changes.next().await,
                    Some(outage) => {
                        match tokio::time::timeout(WAIT_NOTICE_DELAY, changes.next()).await {
                            Ok(change) => change,
                            Err(_) => {
                                print_notice(json, format_args!("{outage}"));
                                changes.next().await
                            }
                        }
                    }
                };
                if change.is_none() {
                    std::future::pending::<()>().await;
                }
            }
        }
    }

    /// The tree below the path in `--server`. All commands use it.
    pub(crate) fn chroot_handle(&self) -> &Client {
        &self.zk
    }

    /// Like [`chroot_handle`](Self::chroot_handle), for a command that sends many requests.
    pub(crate) fn bulk_handle(&self) -> Handle {
        retry_throttled_requests(&self.zk)
    }

    /// The options with which the session was opened.
    pub(crate) const fn options(&self) -> &GlobalOptions {
        &self.options
    }

    /// The whole tree.
    pub(crate) fn root_handle(&self) -> &Client {
        &self.root
    }

    /// Converts a path below the path in `--server` to a path in the whole tree.
    pub(crate) fn prepend_chroot(&self, path: &str) -> String {
        match (self.zk.root(), path) {
            ("/", path) => path.to_owned(),
            (root, "/") => root.to_owned(),
            (root, path) => format!("{root}{path}"),
        }
    }

    /// Forwards the events of a watch until it ends or is removed.
    pub(crate) fn forward_watch_events(
        &mut self,
        path: &str,
        kind: WatcherType,
        watch: impl Stream<Item = WatchItem> + Send + Unpin + 'static,
    ) {
        if self.watches.len() == self.watches.capacity() {
            self.watches.retain(|watched| !watched.stop.is_closed());
        }
        let events = self.events.clone();
        let (stop, mut stopped) = oneshot::channel();
        let source = WatchSource(Arc::new(Mutex::new(watch.fuse().boxed())));
        let watch = source.clone();
        tokio::spawn(async move {
            loop {
                let item = tokio::select! {
                    biased;
                    item = watch.next() => item,
                    _ = &mut stopped => None,
                };
                let item = match item {
                    // zk has closed the session itself.
                    None
                    | Some(Err(WatchEnd {
                        reason: SessionEnd::Closed,
                        ..
                    })) => return,
                    Some(item) => item,
                };
                if events.send(item).await.is_err() {
                    return;
                }
            }
        });
        let path = path.to_owned();
        self.watches.push(ActiveWatch {
            path,
            kind,
            stop,
            source,
        });
    }

    /// Removes the watches of a path and returns their kinds.
    pub(crate) fn remove_watches(&mut self, path: &str, kind: WatcherType) -> Vec<WatcherType> {
        let matches = |watched: &ActiveWatch| {
            watched.path == path && (kind == WatcherType::Any || watched.kind == kind)
        };
        let removed = self.watches.extract_if(.., |watched| matches(watched));
        let mut kinds = Vec::new();
        for watched in removed {
            let was_set = watched.source.remove_watch();
            kinds.extend(was_set.then_some(watched.kind));
        }
        kinds
    }

    /// Drops the sender of the event channel, so that the channel ends with the last watch.
    pub(crate) fn drop_event_sender(&mut self) {
        self.events = mpsc::channel(1).0;
    }

    /// Ends the session, which removes its ephemeral znodes and watches. Events that have arrived
    /// are still forwarded.
    pub(crate) async fn close(self) {
        // Without a connection, the session expires on its own, so zk does not have to wait.
        let drain = match self.root.state() {
            State::Connected | State::ConnectedReadOnly => CLOSE_TIMEOUT,
            _ => Duration::ZERO,
        };
        let _ = self.root.close(drain).await;
    }
}

/// An overloaded server drops single requests of a pipeline. The returned handle sends them again.
/// A lost connection stays an error.
pub(crate) fn retry_throttled_requests(zk: &Handle) -> Handle {
    zk.with_retry(RetryPolicy::default().max_connection_losses(1))
}
