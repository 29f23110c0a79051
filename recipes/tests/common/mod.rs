//! A server, clients behind proxies, and a time limit for all waits.

pub(crate) mod clock;

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::task::JoinHandle;
use zk_client::{Client, ClientBuilder, RetryPolicy, SessionRef};
use zk_recipes::lock::MutexGuard;
use zk_recipes::{Error, LockOptions, LossPolicy, Mutex, Result};
use zk_testkit::{Direction, FaultProxy, OpCode, TestServer};

/// The lock directory of the tests.
pub(crate) const LOCK_DIR: &str = "/lock";

/// Ends a test that hangs. Even on a busy machine, every wait is much shorter.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of a session that a test lets time out with [`clock::skip_time`].
pub(crate) const SHORT_SESSION_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout of a session that also survives the time that tests skip.
pub(crate) const LONG_SESSION_TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// Waits for a future, and panics after [`HANG_TIMEOUT`] on the real clock.
pub(crate) fn or_timeout<F: IntoFuture>(future: F) -> impl Future<Output = F::Output> {
    let future = future.into_future();
    let _runtime = clock::REAL_TIME_RUNTIME.enter();
    tokio::time::timeout(HANG_TIMEOUT, future).map(|output| output.expect("the test hangs"))
}

thread_local! {
    /// Each test has a thread of its own.
    static USES_TEST_RUNTIME: Cell<bool> = const { Cell::new(false) };
}

/// Runs the later clients of this test on its runtime, where they work only while the test waits.
/// A test needs this if it changes the clock, reads thread-local values, or counts the steps of
/// background tasks.
pub(crate) fn use_test_runtime() {
    USES_TEST_RUNTIME.set(true);
}

/// Builds a client on the library's threads, unless the test has called [`use_test_runtime`].
pub(crate) fn client_builder() -> ClientBuilder {
    if USES_TEST_RUNTIME.get() {
        zk_testkit::client_builder()
    } else {
        Client::builder()
    }
}

pub(crate) async fn connect_to(server: &TestServer) -> Client {
    let builder = client_builder().servers(server.connect_string());
    builder.connect().await.unwrap()
}

pub(crate) async fn start_server() -> TestServer {
    let server = TestServer::start_with(|config| {
        config.core.session_timeout_max = LONG_SESSION_TIMEOUT;
        config.core.extended_types = true;
        config.core.enforce_quota = true;
    });
    server.await.unwrap()
}

/// Starts a server and a client without a proxy.
pub(crate) async fn start_with_client() -> (TestServer, Client) {
    let server = start_server().await;
    let zk = connect_to(&server).await;
    (server, zk)
}

/// Starts a server and clients behind proxies.
pub(crate) async fn start_with_proxied_clients<const N: usize>() -> (TestServer, [ProxiedClient; N])
{
    let server = start_server().await;
    let clients = ProxiedClient::connect_many(&server).await;
    (server, clients)
}

pub(crate) async fn start_direct_and_proxied() -> (TestServer, Client, ProxiedClient) {
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect(&server).await;
    (server, zk, client)
}

#[track_caller]
pub(crate) fn assert_term_lost<T>(result: &Result<T>) {
    assert!(matches!(result, Err(Error::Lost(_))));
}

/// A client that connects through its own proxy.
#[derive(Debug)]
pub(crate) struct ProxiedClient {
    pub(crate) proxy: FaultProxy,
    pub(crate) zk: Client,
}

impl ProxiedClient {
    pub(crate) async fn connect_with_timeout(
        server: &TestServer,
        session_timeout: Duration,
    ) -> Self {
        Self::connect_with(server, client_builder().session_timeout(session_timeout)).await
    }

    /// Starts a client that works as with Apache's server.
    pub(crate) async fn connect_without_extensions(server: &TestServer) -> Self {
        let builder = client_builder().session_timeout(LONG_SESSION_TIMEOUT);
        Self::connect_with(server, builder.extensions(false)).await
    }

    async fn connect_with(server: &TestServer, builder: ClientBuilder) -> Self {
        let proxy = server.proxy().await.unwrap();
        let zk = builder
            .servers(proxy.connect_string())
            .backoff(Duration::from_millis(5))
            .max_backoff(Duration::from_millis(50))
            .connect()
            .await
            .unwrap();
        Self { proxy, zk }
    }

    /// Starts a client whose session lasts longer than any test.
    pub(crate) async fn connect(server: &TestServer) -> Self {
        Self::connect_with_timeout(server, LONG_SESSION_TIMEOUT).await
    }

    pub(crate) async fn connect_many<const N: usize>(server: &TestServer) -> [Self; N] {
        let clients = futures::future::join_all((0..N).map(|_| Self::connect(server)));
        clients.await.try_into().unwrap()
    }

    /// Expires the client's session and returns it. The client cannot resume it meanwhile.
    pub(crate) async fn expire_session(&self, server: &TestServer) -> SessionRef {
        let (session, _silence) = (self.zk.session(), self.proxy.stall_new_connections());
        server.expire_session(session.id()).await.unwrap();
        session
    }

    pub(crate) fn mutex(&self) -> Mutex {
        Mutex::new(&self.zk, LOCK_DIR)
    }

    /// Takes the lock.
    pub(crate) async fn lock(&self) -> MutexGuard {
        or_timeout(self.mutex().lock()).await.unwrap()
    }

    pub(crate) async fn lock_with_policy(&self, policy: LossPolicy) -> MutexGuard {
        let mutex = Mutex::with_options(&self.zk, LOCK_DIR, LockOptions::default().loss(policy));
        or_timeout(mutex.lock()).await.unwrap()
    }

    pub(crate) fn spawn_lock(&self) -> JoinHandle<Result<MutexGuard>> {
        let mutex = self.mutex();
        tokio::spawn(async move { mutex.lock().await })
    }

    /// Takes the lock if it is free.
    pub(crate) async fn try_lock(&self) -> Option<MutexGuard> {
        or_timeout(self.mutex().try_lock()).await.unwrap()
    }

    /// Requests the lock, and returns when the request waits behind another contender.
    pub(crate) async fn enqueue_for_lock(&self) -> JoinHandle<Result<MutexGuard>> {
        let watches = self.proxy.wait_for_request(OpCode::GET_DATA);
        let lock = self.spawn_lock();
        or_timeout(watches).await;
        self.wait_for_replies().await;
        lock
    }

    /// Waits until the client has received the replies to all earlier requests. If the connection
    /// is lost before a reply, the client repeats the read with its watch. If it is lost after the
    /// reply, the client restores the watch.
    pub(crate) async fn wait_for_replies(&self) {
        or_timeout(self.zk.with_retry(RetryPolicy::default()).sync("/"))
            .await
            .unwrap();
    }

    /// Cuts the connection and waits until the client has reconnected.
    pub(crate) async fn reconnect(&self) {
        let connected = self.proxy.wait_for_frame(|frame| {
            matches!(frame.content, zk_testkit::FrameContent::Connected(_))
        });
        self.proxy.cut_connections();
        or_timeout(connected).await;
        // A reply on the new connection proves that the client uses it.
        or_timeout(self.zk.exists("/")).await.unwrap();
    }

    /// Cuts the connection. The server then opens a session instead of resuming the old one.
    pub(crate) async fn resume_as_new_session(&self) {
        let fault = self.proxy.new_session_on_resume();
        self.proxy.cut_connections();
        or_timeout(fault.wait_until_triggered()).await;
    }

    /// Runs `write` and loses its reply. `meanwhile` runs before the client can reconnect.
    pub(crate) async fn lose_reply_to(
        &self,
        write: impl Future<Output = Result<()>>,
        meanwhile: impl Future<Output = ()>,
    ) {
        let writes = [OpCode::SET_DATA, OpCode::DELETE, OpCode::MULTI];
        let [set, delete, multi] = writes.map(|op| self.proxy.drop_reply(op));
        let interfere = async {
            tokio::select! {
                () = set.wait_until_triggered() => {}
                () = delete.wait_until_triggered() => {}
                () = multi.wait_until_triggered() => {}
            }
            let _isolated = self.isolate();
            meanwhile.await;
        };
        let (written, ()) = or_timeout(futures::future::join(write, interfere)).await;
        written.unwrap();
    }

    /// Lets `work` make `steps` round trips, and delays its next request until `meanwhile` has run.
    /// Returns `None` if the work needs fewer steps.
    pub(crate) async fn delay_nth_request<T>(
        &self,
        steps: usize,
        mut work: Pin<&mut impl Future>,
        meanwhile: impl Future<Output = T>,
    ) -> Option<T> {
        for _ in 0..steps {
            if futures::poll!(&mut work).is_ready() {
                return None;
            }
            self.wait_for_replies().await;
        }
        let _delayed = self.proxy.pause_frames(Direction::ToServer);
        if futures::poll!(work).is_ready() {
            return None;
        }
        Some(or_timeout(meanwhile).await)
    }

    /// Stops all traffic between the client and the server.
    pub(crate) fn isolate(&self) -> [zk_testkit::PauseFramesGuard; 2] {
        [Direction::ToServer, Direction::ToClient]
            .map(|direction| self.proxy.pause_frames(direction))
    }

    /// Number of requests of type `op` that have passed the proxy.
    pub(crate) fn count_requests(&self, op: OpCode) -> usize {
        let frames = self.proxy.frames();
        frames.iter().filter(|frame| frame.is_request(op)).count()
    }
}

/// Waits until the session `after` has ended, and returns the client's next session.
pub(crate) async fn next_session(zk: &Client, after: &SessionRef) -> SessionRef {
    or_timeout(after.ended()).await;
    or_timeout(zk.live_session()).await.unwrap()
}

pub(crate) async fn list_lock_nodes(zk: &Client) -> Vec<String> {
    let mut names = zk.children(LOCK_DIR).await.unwrap().names;
    names.sort();
    names
}

/// Polls a future at most `polls` times and then drops it. The future must not wait forever.
pub(crate) async fn poll_then_drop<T>(polls: usize, future: impl Future<Output = T>) -> Option<T> {
    if polls == 0 {
        return None;
    }
    let mut future = pin!(future);
    let mut polled = 0;
    let limited = std::future::poll_fn(|context| {
        polled += 1;
        match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if polled == polls => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    });
    or_timeout(limited).await
}

/// Runs a future that sends its requests through `zk`. Returns `None` if it waits for another
/// client, which means that it is unfinished after more round trips than any recipe needs.
pub(crate) async fn run_until_blocked<T>(
    zk: &Client,
    future: impl Future<Output = T>,
) -> Option<T> {
    let round_trips = async {
        for _ in 0..20 {
            zk.with_retry(RetryPolicy::default())
                .sync("/")
                .await
                .unwrap();
        }
    };
    // The set has its own waker, so the round trips do not add polls of the future.
    let mut future = FuturesUnordered::from_iter([future]);
    tokio::select! {
        biased;
        output = future.next() => output,
        () = or_timeout(round_trips) => None,
    }
}
