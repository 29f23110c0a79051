//! The console shows only what the user may read, and the work for each request is bounded.
#![expect(clippy::unwrap_used, reason = "a test")]
#![expect(clippy::disallowed_methods, reason = "a server opens sockets")]

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use axum::http::{Request, StatusCode};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tower::ServiceExt;
use zk_client::{Acl, Client, Handle, Id, Perms, Stat};
use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ErrorCode, OpCode, ServerId, SessionId};
use zk_recipes::config::ConfigOptions;
use zk_recipes::job_queue::{JobQueueOptions, JobRecord, JobState};
use zk_recipes::{
    Config, ConfigStore, CronJob, Group, Job, JobError, JobQueue, LeaderLatch, Mutex, Queue,
    Schedule, Semaphore,
};
use zk_server::config::FourLetterWords;
use zk_testkit::{Direction, FaultProxy, TestServer};

/// A server without an ensemble. The console connects to the address, which can be a proxy's.
#[derive(Debug)]
struct StandaloneHost(TestServer, SocketAddr, Client);

impl zk_console::HostServer for StandaloneHost {
    fn address(&self) -> String {
        self.0.connect_string()
    }

    fn has_only_tls(&self) -> bool {
        false
    }

    fn connect_member<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn zk_console::Transport>>> {
        async move { Ok(Box::new(TcpStream::connect((host, port)).await?) as _) }.boxed()
    }

    fn connect(&self, _: IpAddr) -> BoxFuture<'static, io::Result<TcpStream>> {
        TcpStream::connect(self.1).boxed()
    }

    fn admit_session(&self, _: IpAddr) -> zk_console::BrowserSlot {
        let (displaced, touch) = (Default::default(), Box::new(|| ()));
        zk_console::BrowserSlot { displaced, touch }
    }

    fn visit_children<'a>(
        &'a self,
        path: String,
        _: Stat,
        visit: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, bool> {
        async move {
            let names = self.2.children(path).await.unwrap().names;
            names.iter().for_each(|name| visit(name));
            true
        }
        .boxed()
    }

    /// Only the real host can query the core. `zk-server/tests/console_walk.rs` tests that.
    fn list_subtrees(
        &self,
        _: SessionId,
        _: Vec<String>,
    ) -> BoxFuture<'_, Vec<zk_console::DirectoryListing>> {
        async { Vec::new() }.boxed()
    }

    fn ensemble(&self) -> BoxFuture<'_, Option<(ServerId, EnsembleConfig)>> {
        async { None }.boxed()
    }

    fn is_same_origin(&self, headers: &axum::http::HeaderMap) -> bool {
        !headers.contains_key("origin")
    }

    fn answer_four_letter_word(&self, word: &'static str, _: IpAddr) -> BoxFuture<'_, String> {
        async move { self.0.send_four_letter_word(word).await.unwrap() }.boxed()
    }
}

/// A browser with its login cookie.
struct Browser {
    router: Router,
    cookie: String,
}

impl Browser {
    fn new(router: Router) -> Self {
        let cookie = String::new();
        Self { router, cookie }
    }

    async fn send(
        &mut self,
        request: axum::http::request::Builder,
        body: Body,
    ) -> (StatusCode, Value) {
        let request = request
            .header("host", "localhost:8080")
            .header("cookie", &self.cookie)
            .header("content-type", "application/json");
        let browser = ConnectInfo(SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
        let request = request.extension(browser).body(body).unwrap();
        let answer = self.router.clone().oneshot(request).await.unwrap();
        if let Some(cookie) = answer.headers().get("set-cookie") {
            let cookie = cookie.to_str().unwrap();
            assert!(cookie.contains("HttpOnly; SameSite=Strict"), "{cookie}");
            self.cookie = cookie.split(';').next().unwrap().to_owned();
        }
        let status = answer.status();
        let body = to_bytes(answer.into_body(), usize::MAX).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    async fn try_get(&mut self, path: &str) -> (StatusCode, Value) {
        let request = Request::get(format!("/console/api/{path}"));
        self.send(request, Body::empty()).await
    }

    async fn get(&mut self, path: &str) -> Value {
        let (status, answer) = self.try_get(path).await;
        assert_eq!(status, StatusCode::OK, "{path}: {answer}");
        answer
    }

    async fn assert_forbidden(&mut self, path: &str) {
        assert_eq!(self.try_get(path).await.0, StatusCode::FORBIDDEN, "{path}");
    }

    async fn log_in_as_alice(&mut self) {
        let login = json!({ "user": "alice", "password": "secret" });
        assert_eq!(self.post("login", login).await.0, StatusCode::OK);
    }

    async fn post(&mut self, path: &str, body: Value) -> (StatusCode, Value) {
        let request = Request::post(format!("/console/api/{path}"));
        self.send(request, Body::from(body.to_string())).await
    }
}

async fn start_console() -> (Client, Browser) {
    let server = start_server().await;
    let address = server.address();
    open_console(server, address).await
}

async fn start_server() -> TestServer {
    start_server_with_whitelist("*").await
}

async fn start_server_with_whitelist(words: &str) -> TestServer {
    let server = TestServer::start_with(|config| {
        config.client_port.four_letter_words = FourLetterWords::parse(words);
        config.core.enforce_quota = true;
    });
    server.await.unwrap()
}

/// Opens a console that connects to `address`, and a client that connects to the server itself.
async fn open_console(server: TestServer, address: SocketAddr) -> (Client, Browser) {
    let zk = server.client().await.unwrap();
    let host = StandaloneHost(server, address, zk.clone());
    let router = zk_console::router(Arc::new(host), |routes| routes);
    let access = axum::Extension(zk_console::VisitorAccess {
        needs_login: false,
        may_write: true,
    });
    (zk, Browser::new(router.layer(access)))
}

async fn create_znodes(zk: &Handle, paths: impl Iterator<Item = String>) {
    let creates: Vec<_> = paths.map(|path| zk.create(path, "").submit()).collect();
    for create in creates {
        create.await.unwrap();
    }
}

#[tokio::test]
async fn long_lists_come_in_pages() {
    let (zk, mut browser) = start_console().await;
    zk.create("/many", "").await.unwrap();
    create_znodes(&zk, (0..250).map(|n| format!("/many/n{n:03}"))).await;
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let page = browser
            .get(&format!("children?path=/many&after={after}"))
            .await;
        let children = page["children"].as_array().unwrap();
        assert!(children.len() <= 100);
        names.extend(
            children
                .iter()
                .map(|child| child["name"].as_str().unwrap().to_owned()),
        );
        match page["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(
        names,
        (0..250).map(|n| format!("n{n:03}")).collect::<Vec<_>>()
    );
    let page = browser.get("children?path=/many&filter=24").await;
    assert_eq!(
        (&page["total"], &page["matching"]),
        (&json!(250), &json!(13))
    );
}

#[tokio::test]
async fn a_search_finds_every_name_over_many_chunks() {
    let (zk, mut browser) = start_console().await;
    create_znodes(&zk, (0..40).map(|n| format!("/d{n:02}"))).await;
    // Each of these znodes has a child, so a chunk ends among them.
    let parent = |n: usize| format!("/d{:02}/e{:02}", n / 40, n % 40);
    let needle = |n| format!("{}/Needle{n}", parent(n));
    create_znodes(&zk, (0..40 * 40).map(parent)).await;
    create_znodes(&zk, (0..40 * 40).map(needle)).await;
    let (mut found, mut cursor, mut chunks) = (BTreeSet::new(), String::new(), 0);
    loop {
        let chunk = browser
            .get(&format!("search?path=/&text=needle{cursor}"))
            .await;
        for directory in chunk["found"].as_array().unwrap() {
            let name = directory["names"][0].as_str().unwrap();
            assert!(found.insert(name.to_owned()), "{name} was found twice");
        }
        chunks += 1;
        match chunk["cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    assert_eq!(found.len(), 40 * 40);
    assert!(chunks > 1);
}

#[tokio::test]
async fn a_login_gives_the_rights_of_its_user_and_no_others() {
    let (zk, mut alice) = start_console().await;
    let mut attacker = Browser::new(alice.router.clone());
    zk.add_auth("digest", "alice:secret").await.unwrap();
    let own = Acl::new(Perms::ALL, Id::new("auth", ""));
    zk.create("/hers", "42").acl([own]).await.unwrap();
    alice.assert_forbidden("node?path=/hers").await;
    alice.log_in_as_alice().await;
    assert_eq!(alice.get("me").await["user"], "alice");
    assert_eq!(alice.get("node?path=/hers").await["data"], "NDI=");
    let child = json!({ "path": "/hers/child", "data": "" });
    assert_eq!(alice.post("create", child).await.0, StatusCode::OK);
    // A child gets the ACL of its parent.
    attacker.assert_forbidden("node?path=/hers").await;
    attacker.assert_forbidden("node?path=/hers/child").await;
    alice.post("logout", Value::Null).await;
    alice.assert_forbidden("node?path=/hers").await;
}

#[tokio::test]
async fn an_acl_changes_only_for_a_user_with_admin_rights() {
    let (zk, mut alice) = start_console().await;
    let mut attacker = Browser::new(alice.router.clone());
    zk.create("/hers", "42").await.unwrap();
    alice.log_in_as_alice().await;
    let own = json!({ "scheme": "auth", "id": "", "perms": ["read", "admin"] });
    let change = |version: i32| json!({ "path": "/hers", "acl": [own], "version": version });
    assert_eq!(alice.post("set_acl", change(0)).await.0, StatusCode::OK);
    let acl = alice.get("node?path=/hers").await["acl"].clone();
    assert_eq!(acl[0]["scheme"], "digest", "{acl}");
    assert_eq!(acl[0]["perms"], json!(["read", "admin"]));
    let everybody = json!({ "scheme": "world", "id": "anyone", "perms": ["read"] });
    let theirs = json!({ "path": "/hers", "acl": [everybody], "version": 1 });
    let (status, _) = attacker.post("set_acl", theirs).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    // Somebody else has changed the ACL since version 0.
    let (status, _) = alice.post("set_acl", change(0)).await;
    assert_eq!(status, StatusCode::CONFLICT);
}

/// Servers hide the hashes of an ACL from users who may not change it. An ACL with the hidden form
/// would lock these users out.
#[tokio::test]
async fn an_acl_with_hidden_hashes_is_never_written() {
    let (zk, mut browser) = start_console().await;
    zk.add_auth("digest", "alice:secret").await.unwrap();
    let acl = [
        Acl::new(Perms::ALL, Id::new("auth", "")),
        Acl::new(Perms::READ | Perms::CREATE, Id::new("world", "anyone")),
    ];
    zk.create("/hers", "").acl(acl).await.unwrap();
    let (before, _) = zk.get_acl("/hers").await.unwrap();
    let seen = browser.get("node?path=/hers").await;
    assert_eq!(seen["acl"][0]["id"], "alice:x");

    // A new znode would get the hidden form from its parent.
    let child = json!({ "path": "/hers/child", "data": "" });
    let (status, answer) = browser.post("create", child).await;
    assert_eq!(status, StatusCode::FORBIDDEN, "{answer}");

    // The page still shows the hidden form after a login in another tab.
    browser.log_in_as_alice().await;
    let change = json!({ "path": "/hers", "acl": seen["acl"], "version": 0 });
    let (status, answer) = browser.post("set_acl", change).await;
    assert_eq!(status, StatusCode::BAD_REQUEST, "{answer}");
    assert_eq!(zk.get_acl("/hers").await.unwrap().0, before);
}

#[tokio::test]
async fn an_acl_is_shown_with_its_own_version() {
    let server = start_server().await;
    let proxy = FaultProxy::start(server.address()).await.unwrap();
    let (zk, mut browser) = open_console(server, proxy.address()).await;
    zk.create("/note", "").await.unwrap();
    // The console reads the ACL and the data. Another user changes the ACL between the two reads.
    let first_read = proxy.inject_error(OpCode::GET_DATA, ErrorCode::THROTTLED_OP);
    let change = async {
        first_read.wait_until_triggered().await;
        let hold = proxy.pause_frames(Direction::ToServer);
        let theirs = Acl::new(Perms::READ | Perms::ADMIN, Id::new("world", "anyone"));
        zk.set_acl("/note", [theirs]).await.unwrap();
        drop(hold);
    };
    let (node, ()) = tokio::join!(browser.get("node?path=/note"), change);
    let all = json!(["read", "write", "create", "delete", "admin"]);
    assert_eq!(node["acl"][0]["perms"], all);
    // With version 1, an edit of this ACL would replace the other user's change.
    assert_eq!(node["stat"]["acl_version"], 0);
}

#[tokio::test]
async fn an_edit_does_not_replace_the_edit_of_another_user() {
    let (zk, mut browser) = start_console().await;
    zk.create("/text", "old").await.unwrap();
    let version = browser.get("node?path=/text").await["stat"]["version"].clone();
    zk.set("/text", "theirs").await.unwrap();
    let edit = json!({ "path": "/text", "data": "bWluZQ==", "version": version });
    assert_eq!(
        browser.post("set", edit.clone()).await.0,
        StatusCode::CONFLICT
    );
    assert_eq!(browser.post("delete", edit).await.0, StatusCode::CONFLICT);
    let edit = json!({ "path": "/text", "data": "bWluZQ==", "version": 1 });
    assert_eq!(browser.post("set", edit).await.0, StatusCode::OK);
    assert_eq!(zk.get("/text").await.unwrap().data, "mine");
}

#[tokio::test]
async fn a_subtree_is_deleted_only_on_request_and_up_to_a_limit() {
    let (zk, mut browser) = start_console().await;
    zk.ensure("/a/b/c").await.unwrap();
    let paths = (0..10_000).map(|n| format!("/a/{n}"));
    paths
        .fold(zk.txn(), |txn, path| txn.create(path, ""))
        .await
        .unwrap();
    for (path, version, recursive, is_deleted) in [
        ("/a", 0, true, false),
        ("/a/b", 0, false, false),
        ("/a/b", 1, true, false),
        ("/a/b", 0, true, true),
        ("/a", 0, true, true),
    ] {
        let delete = json!({ "path": path, "version": version, "recursive": recursive });
        assert_eq!(
            browser.post("delete", delete).await.0.is_success(),
            is_deleted
        );
        assert_eq!(zk.exists(path).await.unwrap().is_none(), is_deleted);
    }
}

#[tokio::test]
async fn recipes_are_found_with_their_state() {
    let (zk, mut browser) = start_console().await;
    let _lock = Mutex::new(&zk, "/app/lock").lock().await.unwrap();
    let _leader = LeaderLatch::new(&zk, "/app/election", "host-1")
        .campaign()
        .await
        .unwrap();
    let _permit = Semaphore::new(&zk, "/app/limit", 2)
        .acquire()
        .await
        .unwrap();
    Queue::new(&zk, "/app/jobs").put("resize").await.unwrap();
    let member = Group::new(&zk, "/app/members").join("host-1", "up");
    member.ready().await.unwrap();
    let options = ConfigOptions::default().report_as("web-1");
    let _instance = Config::<Value>::with_options(&zk, "/app/config", options);
    let store = ConfigStore::new(&zk, "/app/config");
    store.publish(&json!({ "rate": 1 })).await.unwrap();
    store.wait_for_instances(Duration::MAX).await.unwrap();
    zk.create("/app/plain", "").await.unwrap();
    zk.create("/app/plain/child", "").await.unwrap();

    let chunk = browser.get("recipes?path=/").await;
    let mut found: Vec<_> = chunk["found"].as_array().unwrap().iter().collect();
    found.sort_by_key(|recipe| recipe["path"].as_str());
    let kinds = found.iter().map(|recipe| {
        (
            recipe["path"].as_str().unwrap(),
            recipe["kind"].as_str().unwrap(),
        )
    });
    let expected = [
        ("/app/config", "configuration"),
        ("/app/election", "election"),
        ("/app/jobs", "queue"),
        ("/app/limit", "semaphore"),
        ("/app/lock", "lock"),
        ("/app/members", "group"),
    ];
    assert_eq!(kinds.collect::<Vec<_>>(), expected);
    let session = json!(zk.session().id().to_string());
    assert_eq!(
        browser.get("recipe?path=/app/lock").await["holders"][0]["session"],
        session
    );
    assert_eq!(browser.get("recipe?path=/app/jobs").await["length"], 1);
    let config = browser.get("recipe?path=/app/config").await;
    assert_eq!(config["kept"], 1);
    assert_eq!(config["instances"][0]["name"], "web-1");
    assert_eq!(config["instances"][0]["revision"]["number"], 0);
    assert_eq!(browser.get("recipe?path=/app/plain").await, Value::Null);

    let sessions = browser.get("clients?text=").await;
    let suffix = format!("..{:06x}", zk.session().id().suffix().0);
    assert_eq!(sessions["sessions"][0]["id"], suffix, "{sessions}");
    assert!(sessions["sessions"][0]["load"]["memory_bytes"].is_u64());
    let held = browser
        .get(&format!("client?id={}", session.as_str().unwrap()))
        .await;
    assert!(held["ephemerals"]["count"].as_u64() >= Some(4), "{held}");
}

#[tokio::test]
async fn a_scheduled_job_is_shown_with_its_last_run() {
    let (zk, mut browser) = start_console().await;
    let schedule = Schedule::every(Duration::from_millis(10)).unwrap();
    let job = CronJob::new(&zk, "/report", "host-1", schedule);
    let shutdown = zk_client::CancellationToken::new();
    let run_once = job.run(shutdown.cancelled(), |_| {
        shutdown.cancel();
        std::future::ready(Ok(()))
    });
    run_once.await.unwrap();

    let chunk = browser.get("recipes?path=/").await;
    let [found] = &chunk["found"].as_array().unwrap()[..] else {
        panic!("{chunk}");
    };
    assert_eq!(found["kind"], "cron_job");
    assert_eq!(found["status"]["last_run"]["host"], "host-1");
    assert_eq!(found["status"]["last_run"]["result"], "succeeded");
}

#[tokio::test]
async fn the_sessions_view_shows_nothing_that_acls_hide() {
    let (zk, mut browser) = start_console().await;
    zk.add_auth("digest", "alice:secret").await.unwrap();
    let hers = [Acl::new(Perms::ALL, Id::new("auth", ""))];
    zk.create("/hers", "").acl(hers.clone()).await.unwrap();
    // Only the ACL of an ancestor hides these two paths.
    zk.create("/hers/open", "").await.unwrap();
    zk.create("/hers/open/a", "").ephemeral().await.unwrap();
    let _watch = zk.exists("/hers/b").watched().await.unwrap();
    let id = zk.session().id().to_string();
    let details = format!("client?id={id}");
    assert!(!browser.get("clients").await.to_string().contains(&id));
    let hidden = browser.get(&details).await;
    assert_eq!(hidden["connection"], Value::Null);
    // A search does not confirm a guessed id.
    assert_eq!(
        browser.get(&format!("clients?text={id}")).await["matching"],
        browser.get("clients?text=0xnone").await["matching"],
    );
    let searched = browser.get(&format!("clients?text={id}")).await;
    assert!(searched["total"].is_u64(), "{searched}");
    assert_eq!(hidden["ephemerals"], json!({ "count": null, "paths": [] }));

    zk.create("/public", "").ephemeral().await.unwrap();
    let one_or_more = json!({ "at_least": 1 });
    assert_eq!(
        browser.get("clients").await["sessions"][0]["ephemerals"],
        one_or_more
    );
    let seen = browser.get(&details).await;
    assert_eq!(
        seen["ephemerals"],
        json!({ "count": one_or_more, "paths": ["/public"] })
    );
    assert_eq!(seen["watches"], json!({ "count": null, "paths": [] }));

    zk.set_acl("/", hers).await.unwrap();
    assert_eq!(browser.get("clients").await["total"], Value::Null);
    browser.log_in_as_alice().await;
    let seen = browser.get(&details).await;
    assert_eq!(seen["ephemerals"]["count"], 2);
    assert_eq!(seen["watches"]["paths"], json!(["/hers/b"]));
}

/// Too many ephemeral znodes, or a slow answer, withhold `dump` like the whitelist.
#[tokio::test]
async fn no_session_is_shown_without_the_list_of_ephemeral_znodes() {
    let server = start_server_with_whitelist("cons,load,mntr,wchs,wchc").await;
    let address = server.address();
    let (zk, mut browser) = open_console(server, address).await;
    let id = zk.session().id().to_string();
    let list = browser.get("clients").await;
    assert_eq!(list["sessions"], json!([]), "{list}");
    assert_eq!(list["total"], Value::Null);
    let note = list["notes"][0].as_str().unwrap();
    assert!(note.contains("which sessions you may see"), "{note}");
    let details = browser.get(&format!("client?id={id}")).await;
    assert_eq!(details["connection"], Value::Null);
}

/// The host of these tests has no exemption from the whitelist, so it behaves like another member.
/// Only the console's own server receives `dump`.
#[tokio::test]
async fn a_count_is_unknown_if_the_whitelist_withholds_its_list() {
    let mut lines = include_str!("../../../deploy/zoo.cfg").lines();
    let shipped = lines.find_map(|line| line.strip_prefix("4lw.commands.whitelist="));
    let shipped = format!("{},dump", shipped.unwrap());
    let shipped = shipped.as_str();
    for (words, total, ephemerals, watches) in [
        ("*", json!(2), json!(0), json!(1)),
        (shipped, json!({ "at_least": 2 }), json!(0), Value::Null),
        ("srvr,cons,mntr,dump", json!(2), json!(0), Value::Null),
    ] {
        let server = start_server_with_whitelist(words).await;
        let address = server.address();
        let (zk, mut browser) = open_console(server, address).await;
        let _watch = zk.exists("/missing").watched().await.unwrap();
        let id = zk.session().id().to_string();
        let list = browser.get(&format!("clients?text={id}")).await;
        let row = &list["sessions"][0];
        assert_eq!(list["total"], total, "{list}");
        assert_eq!(
            (&row["ephemerals"], &row["watches"]),
            (&ephemerals, &watches),
            "{list}"
        );
        let address = row["connection"]["address"].as_str().unwrap();
        assert!(address.starts_with("127.0.0.1:"), "{list}");
        assert_eq!(row["connection"]["timeout_ms"].is_null(), words == shipped);
        let details = browser.get(&format!("client?id={id}")).await;
        assert_eq!(details["watches"]["count"], watches, "{details}");
        assert_eq!(details["notes"] == json!([]), words == "*", "{details}");
    }
}

#[tokio::test]
async fn quotas_that_the_user_may_not_read_are_unknown() {
    let (zk, mut browser) = start_console().await;
    assert_eq!(browser.get("quotas").await["total"], 0);
    let alice = act_as_alice(&zk).await;
    alice.create("/zookeeper/quota/hers", "").await.unwrap();
    let limits = "/zookeeper/quota/hers/zookeeper_limits";
    alice.create(limits, "count=1,bytes=-1").await.unwrap();
    assert_eq!(browser.get("quotas").await["total"], Value::Null);
    browser.log_in_as_alice().await;
    let list = browser.get("quotas").await;
    assert_eq!(list["total"], 1);
    // The server counts the usage only in a znode `zookeeper_stats`.
    assert_eq!(list["quotas"][0]["used"]["count"], Value::Null, "{list}");
}

#[tokio::test]
async fn long_names_make_pages_and_chunks_shorter() {
    let (zk, mut browser) = start_console().await;
    zk.create("/a", "").await.unwrap();
    let long = "x".repeat(60_000);
    create_znodes(&zk, (10..90).map(|n| format!("/a/{n}{long}"))).await;
    create_znodes(&zk, (10..90).map(|n| format!("/a/{n}{long}/y"))).await;
    // This name would fit, but the page must have no gap.
    zk.create("/a/z", "").await.unwrap();
    let page = browser.get("children?path=/a").await;
    assert_eq!(page["children"].as_array().unwrap().len(), 69);
    assert!(page["next"] == format!("78{long}"));
    let chunk = browser.get("search?path=/&text=y").await;
    assert_eq!(chunk["found"].as_array().unwrap().len(), 1);
    assert!(chunk["cursor"].is_string());
}

#[tokio::test]
async fn a_queue_shows_its_consumers() {
    let (zk, mut browser) = start_console().await;
    let queue = Queue::new(&zk, "/app/jobs");
    queue.put("resize").await.unwrap();
    let _delivery = queue.deliveries().next().await.unwrap().unwrap();
    let jobs = browser.get("recipe?path=/app/jobs").await;
    let session = json!(zk.session().id().to_string());
    assert_eq!(
        (&jobs["claimed"], &jobs["next"][0]["session"]),
        (&json!(1), &session),
        "{jobs}"
    );
}

#[tokio::test]
async fn a_queue_shows_only_what_the_user_may_read() {
    let (zk, mut browser) = start_console().await;
    Queue::new(&zk, "/app/mails").put("hello").await.unwrap();
    let alice = act_as_alice(&zk).await;
    alice.create("/app/mails-claims", "").await.unwrap();
    alice.create("/app/jobs", "").await.unwrap();
    zk.create("/app/jobs/queue-0000000007", "").await.unwrap();

    let found = browser.get("recipes?path=/").await["found"].clone();
    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    assert_eq!(found[0]["path"], "/app/mails");
    assert_eq!(found[0]["claimed"], Value::Null);
    browser.assert_forbidden("recipe?path=/app/jobs").await;
}

/// Adds a job to the queue `/jobs`, and lets it fail permanently.
async fn create_dead_letter(zk: &Handle) -> JobRecord {
    let queue = JobQueue::new(zk, "/jobs");
    queue.put(&json!({ "image": 17 })).await.unwrap();
    let has_begun = tokio::sync::Notify::new();
    let fail = |_| {
        has_begun.notify_one();
        async { Err(JobError::permanent("no such image")) }
    };
    queue.run(has_begun.notified(), fail).await.unwrap();
    queue.list(JobState::Dead, 1).await.unwrap().remove(0)
}

#[tokio::test]
async fn a_job_queue_is_one_recipe_with_its_jobs_in_each_state() {
    const DUE_MS: u64 = 4_000_000_000_000;
    let (zk, mut browser) = start_console().await;
    let dead_letter = create_dead_letter(&zk).await;
    let options = JobQueueOptions::default().concurrency(1);
    let queue = JobQueue::<u32>::with_options(&zk, "/jobs", options.shutdown_grace(Duration::ZERO));
    let due = UNIX_EPOCH + Duration::from_millis(DUE_MS);
    queue.put_at(due, &4).await.unwrap();
    queue.put_all(&[1, 2, 3]).await.unwrap();
    let (has_begun, mut found) = (tokio::sync::Notify::new(), Value::Null);
    let hang = |_: Job<u32>| {
        has_begun.notify_one();
        std::future::pending()
    };
    let look = async {
        has_begun.notified().await;
        found = browser.get("recipes?path=/").await["found"].clone();
    };
    queue.run(look, hang).await.unwrap();

    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    let jobs = &found[0];
    assert_eq!(jobs["path"], "/jobs");
    assert_eq!(jobs["kind"], "job_queue");
    for (state, count, first_args) in [
        ("ready", 2, "2"),
        ("running", 1, "1"),
        ("delayed", 1, "4"),
        ("dead", 1, r#"{"image":17}"#),
    ] {
        assert_eq!(jobs[state]["count"], count, "{jobs}");
        assert_eq!(jobs[state]["jobs"][0]["args"], first_args, "{jobs}");
    }
    assert_eq!(jobs["delayed"]["jobs"][0]["time_ms"], DUE_MS);
    let oldest = &jobs["ready"]["jobs"][0];
    let node = zk.get(oldest["path"].as_str().unwrap()).await.unwrap();
    assert_eq!(oldest["time_ms"], node.stat.ctime);
    let dead = &jobs["dead"]["jobs"][0];
    assert_eq!(dead["id"], json!(dead_letter.id));
    assert_eq!(dead["attempts"], 1);
    assert_eq!(dead["error"], "no such image");
    assert!(dead["host"].is_string(), "{dead}");
}

#[tokio::test]
async fn showing_a_job_queue_writes_nothing() {
    let (zk, mut browser) = start_console().await;
    JobQueue::new(&zk, "/jobs").put(&1).await.unwrap();
    // The first request opens the browser's session, which is a write.
    browser.get("node?path=/").await;
    let before = zk.set("/jobs", "").await.unwrap().mzxid;
    assert_eq!(browser.get("recipe?path=/jobs").await["ready"]["count"], 1);
    let after = zk.set("/jobs", "").await.unwrap().mzxid;
    assert_eq!(after.0, before.0 + 1);
}

#[tokio::test]
async fn the_first_item_shows_whether_a_single_directory_ready_belongs_to_a_job_queue() {
    let (zk, mut browser) = start_console().await;
    for (path, item) in [
        ("/jobs/ready", r#"{"args":null}"#),
        ("/mails/ready", "[1,2,3]"),
    ] {
        zk.ensure(path).await.unwrap();
        let create = zk.create(format!("{path}/qn-"), item);
        create.sequential().await.unwrap();
    }
    let found = browser.get("recipes?path=/").await["found"].clone();
    let recipes = found.as_array().unwrap().iter();
    assert_eq!(
        Value::from_iter(recipes.map(|recipe| json!([recipe["path"], recipe["kind"]]))),
        json!([["/jobs", "job_queue"], ["/mails/ready", "queue"]])
    );
}

#[tokio::test]
async fn a_job_queue_shows_few_jobs_and_short_texts() {
    let (zk, mut browser) = start_console().await;
    let long = "€".repeat(5000);
    let queue = JobQueue::new(&zk, "/jobs");
    queue.put_all([&long; 30]).await.unwrap();
    let job = json!({ "args": 1, "last_error": { "message": long, "host": long } });
    zk.ensure("/jobs/dead").await.unwrap();
    zk.create("/jobs/dead/1-a", job.to_string()).await.unwrap();
    zk.create("/jobs/dead/2-b", "no job").await.unwrap();
    let alice = act_as_alice(&zk).await;
    alice.create("/jobs/running", "").await.unwrap();

    let jobs = browser.get("recipe?path=/jobs").await;
    let (ready, dead) = (&jobs["ready"]["jobs"], &jobs["dead"]["jobs"]);
    assert_eq!(jobs["ready"]["count"], 30);
    assert_eq!(ready.as_array().unwrap().len(), 20);
    assert_eq!(ready[0]["args"], format!("\"{}", "€".repeat(39)));
    assert_eq!(dead[0]["error"], "€".repeat(333));
    assert_eq!(dead[0]["host"], "€".repeat(40));
    assert_eq!(dead[1]["args"], "no job");
    assert!(dead[1]["error"].is_string(), "{dead}");
    assert_eq!(jobs["running"]["count"], Value::Null);
}

#[tokio::test]
async fn a_quota_is_set_changed_and_deleted() {
    let (zk, mut browser) = start_console().await;
    create_znodes(&zk, ["/a", "/a/b", "/a/b/c"].map(Into::into).into_iter()).await;
    let set = json!({ "path": "/a/b", "count": 10, "byteHardLimit": 5000 });
    assert_eq!(browser.post("set_quota", set).await.0, StatusCode::OK);
    let quota = browser.get("quotas").await["quotas"][0].clone();
    let expected = json!({ "count": 10, "bytes": -1, "countHardLimit": -1, "byteHardLimit": 5000 });
    assert_eq!(quota["limits"], expected);
    assert_eq!(quota["used"]["count"], 2);
    for path in ["/a", "/a/b/c"] {
        let (status, answer) = browser
            .post("set_quota", json!({ "path": path, "count": 1 }))
            .await;
        assert_eq!(status, StatusCode::CONFLICT, "{path}: {answer}");
    }
    for path in ["/", "/missing", "/zookeeper/quota", "/zookeeper/quota/a/b"] {
        let set = json!({ "path": path, "count": 1 });
        let (status, _) = browser.post("set_quota", set).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}");
    }
    let set = json!({ "path": "/a/b", "count": 20, "version": 0 });
    assert_eq!(browser.post("set_quota", set).await.0, StatusCode::OK);
    let quota = browser.get("quotas").await["quotas"][0].clone();
    assert_eq!(quota["limits"]["byteHardLimit"], -1);
    let delete = json!({ "path": "/a/b", "version": 1 });
    assert_eq!(browser.post("set_quota", delete).await.0, StatusCode::OK);
    assert!(zk.exists("/zookeeper/quota/a").await.unwrap().is_none());
}

#[tokio::test]
async fn a_new_hard_limit_needs_a_server_that_enforces_it() {
    let server = TestServer::start().await.unwrap();
    let address = server.address();
    let (zk, mut browser) = open_console(server, address).await;
    zk.create("/a", "").await.unwrap();
    let set = json!({ "path": "/a", "countHardLimit": 20 });
    let (status, answer) = browser.post("set_quota", set).await;
    assert_eq!(status, StatusCode::CONFLICT, "{answer}");
    assert!(answer.to_string().contains("enforceQuota=true"), "{answer}");
    assert_eq!(browser.get("quotas").await["quotas"], json!([]));

    // Another tool has set the hard limit, and the user changes only the soft one.
    zk.ensure("/zookeeper/quota/a").await.unwrap();
    let limits = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=20";
    let path = "/zookeeper/quota/a/zookeeper_limits";
    zk.create(path, limits).await.unwrap();
    let set = json!({ "path": "/a", "count": 10, "countHardLimit": 20, "version": 0 });
    assert_eq!(browser.post("set_quota", set).await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_quota_changes_only_for_a_user_who_has_seen_it() {
    let (zk, mut browser) = start_console().await;
    zk.create("/a", "").await.unwrap();
    let set = json!({ "path": "/a", "count": 10, "countHardLimit": 20 });
    assert_eq!(browser.post("set_quota", set).await.0, StatusCode::OK);
    let seen = browser.get("quotas").await["quotas"][0].clone();
    // The dialog for a new quota does not show the limits of the existing one.
    let new = json!({ "path": "/a", "count": 5 });
    let (status, answer) = browser.post("set_quota", new).await;
    assert_eq!(status, StatusCode::CONFLICT, "{answer}");
    let blank = json!({ "path": "/a" });
    let (status, answer) = browser.post("set_quota", blank).await;
    assert_eq!(status, StatusCode::BAD_REQUEST, "{answer}");
    assert_eq!(browser.get("quotas").await["quotas"][0], seen);
    // Two users change the quota at the same time, and a third one deletes it.
    let change =
        |count: Option<u32>| json!({ "path": "/a", "count": count, "version": seen["version"] });
    let (status, answer) = browser.post("set_quota", change(Some(30))).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    for late in [Some(40), None] {
        let (status, answer) = browser.post("set_quota", change(late)).await;
        assert_eq!(status, StatusCode::CONFLICT, "{answer}");
    }
    let quota = browser.get("quotas").await["quotas"][0].clone();
    assert_eq!(quota["limits"]["count"], 30);
}

#[tokio::test]
async fn the_quota_of_a_deleted_znode_can_be_deleted() {
    let (zk, mut browser) = start_console().await;
    zk.create("/a", "").await.unwrap();
    let set = json!({ "path": "/a", "count": 10 });
    assert_eq!(browser.post("set_quota", set).await.0, StatusCode::OK);
    zk.delete("/a").await.unwrap();
    let delete = json!({ "path": "/a", "version": 0 });
    let (status, answer) = browser.post("set_quota", delete).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    assert_eq!(browser.get("quotas").await["quotas"], json!([]));
}

#[tokio::test]
async fn quotas_and_subtrees_are_counted() {
    let (zk, mut browser) = start_console().await;
    create_znodes(&zk, (0..3).map(|n| format!("/s{n}"))).await;
    create_znodes(&zk, (0..5).map(|n| format!("/s1/n{n}"))).await;
    zk.ensure("/zookeeper/quota/s1").await.unwrap();
    let limits = "/zookeeper/quota/s1/zookeeper_limits";
    zk.create(
        limits,
        "count=10,bytes=-1=;byteHardLimit=-1;countHardLimit=20",
    )
    .await
    .unwrap();
    let quotas = browser.get("quotas").await;
    assert_eq!(quotas["quotas"][0]["path"], "/s1");
    assert_eq!(quotas["quotas"][0]["limits"]["countHardLimit"], 20);
    let sizes = browser.get("subtrees?path=/").await;
    let largest = sizes["largest"].as_array().unwrap();
    assert!(
        largest.contains(&json!({ "name": "s1", "znodes": 6 })),
        "{sizes}"
    );
}

#[tokio::test]
async fn requests_of_other_pages_are_rejected() {
    let (_zk, mut browser) = start_console().await;
    let request = Request::get("/console/api/me").header("origin", "http://evil.example");
    assert_eq!(
        browser.send(request, Body::empty()).await.0,
        StatusCode::FORBIDDEN
    );
    let page = browser.send(Request::get("/"), Body::empty()).await;
    assert_eq!(page.0, StatusCode::OK);
}

#[tokio::test]
async fn only_the_readers_before_the_first_writer_hold_a_lock() {
    let (zk, mut browser) = start_console().await;
    for (path, kinds, holding) in [
        ("/read", ["READ", "READ", "WRIT", "READ"], 2),
        ("/write", ["WRIT", "READ", "READ", "WRIT"], 1),
    ] {
        zk.ensure(path).await.unwrap();
        let contender = |(number, kind)| format!("{path}/__{kind}__{number:010}");
        for contender in kinds.into_iter().enumerate().map(contender) {
            zk.create(contender, "").ephemeral().await.unwrap();
        }
        let lock = browser.get(&format!("recipe?path={path}")).await;
        assert_eq!(lock["holding"], holding, "{lock}");
        assert_eq!(lock["waiting"], 4 - holding, "{lock}");
    }
}

#[tokio::test]
async fn the_directories_inside_a_tenants_queue_belong_to_the_queue() {
    let (zk, mut browser) = start_console().await;
    zk.ensure("/jobs/.zk-claims").await.unwrap();
    let queue = Queue::new(&zk, "/jobs");
    queue.put("resize").await.unwrap();
    let _delivery = queue.deliveries().next().await.unwrap().unwrap();
    let found = browser.get("recipes?path=/").await["found"].clone();
    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    for count in ["length", "claimed"] {
        assert_eq!(found[0][count], 1, "{found}");
    }
}

#[tokio::test]
async fn a_holder_receives_the_request_to_release() {
    let (zk, mut browser) = start_console().await;
    let guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
    let lock = browser.get("recipe?path=/lock").await;
    let holder = lock["holders"][0].clone();
    assert_eq!(browser.post("revoke", holder).await.0, StatusCode::OK);
    guard.revoked().await;
}

#[tokio::test]
async fn a_leader_hands_over_to_a_ranked_candidate_and_keeps_its_id() {
    let (zk, mut browser) = start_console().await;
    let leader = LeaderLatch::new(&zk, "/election", "a");
    let leader = leader.campaign().await.unwrap();
    let candidate = LeaderLatch::new(&zk, "/election", "b");
    candidate.set_rank(Some(u64::MAX));
    let successor = tokio::spawn(async move { candidate.campaign().await });
    let mut election = browser.get("recipe?path=/election").await;
    while election["waiters"][0]["rank"] != "18446744073709551615" {
        election = browser.get("recipe?path=/election").await;
    }

    let revoked = browser.post("revoke", election["holders"][0].clone()).await;
    assert_eq!(revoked.0, StatusCode::BAD_REQUEST);
    assert_eq!(zk.get(leader.path()).await.unwrap().data, "a");
    let absent = json!({ "path": "/election", "to": "c" });
    let refused = browser.post("hand_over", absent).await;
    assert_eq!(refused.1["error"], "no eligible candidate has the id c");

    let request = browser.post("hand_over", json!({ "path": "/election", "to": "b" }));
    let step_down = async {
        leader.stopping().await;
        leader.release().await.unwrap();
    };
    let (answer, ()) = tokio::join!(request, step_down);
    assert_eq!(answer, (StatusCode::OK, json!({ "id": "b" })));
    assert!(successor.await.unwrap().unwrap().is_held());
}

/// Returns a handle whose znodes only the user of [`Browser::log_in_as_alice`] can use.
async fn act_as_alice(zk: &Client) -> Handle {
    zk.add_auth("digest", "alice:secret").await.unwrap();
    let (perms, id) = (Perms::ALL, Id::new("auth", ""));
    zk.with_acl([Acl { perms, id }])
}

#[tokio::test]
async fn a_dead_letter_is_retried_once_with_its_attempts_and_its_acl() {
    let (zk, mut browser) = start_console().await;
    let JobRecord { id, name, .. } = create_dead_letter(&act_as_alice(&zk).await).await;
    let (acl, _) = zk.get_acl(format!("/jobs/dead/{name}")).await.unwrap();
    let retry = json!({ "path": "/jobs", "action": "retry", "id": id });
    let (status, answer) = browser.post("change_job", retry.clone()).await;
    assert_eq!(status, StatusCode::FORBIDDEN, "{answer}");

    browser.log_in_as_alice().await;
    for status in [StatusCode::OK, StatusCode::NOT_FOUND] {
        assert_eq!(browser.post("change_job", retry.clone()).await.0, status);
    }
    let jobs = browser.get("recipe?path=/jobs").await;
    assert_eq!(jobs["ready"]["count"], 1, "{jobs}");
    assert_eq!(jobs["dead"]["count"], 0, "{jobs}");
    let job = &jobs["ready"]["jobs"][0];
    assert_eq!(job["attempts"], 0);
    let path = job["path"].as_str().unwrap();
    assert_eq!(zk.get_acl(path).await.unwrap().0, acl);
}

#[tokio::test]
async fn a_dead_letter_stays_if_its_retry_would_take_rights_from_the_workers() {
    let (zk, mut browser) = start_console().await;
    let JobRecord { id, name, .. } = create_dead_letter(&zk).await;
    let path = format!("/jobs/dead/{name}");
    let workers = Acl::new(Perms::ALL, Id::new("digest", "worker:hash"));
    let readers = Acl::new(Perms::READ, Id::new("world", "anyone"));
    // The server copies no ACL of this length, and the console cannot read the hashes.
    let mut acl = vec![workers.clone(), readers.clone()];
    acl.extend(
        (0..128).map(|host| Acl::new(Perms::READ, Id::new("ip", format!("192.0.2.{host}")))),
    );
    zk.set_acl(&path, acl).await.unwrap();
    let retry = json!({ "path": "/jobs", "action": "retry", "id": id });
    let (status, answer) = browser.post("change_job", retry).await;
    assert_eq!(status, StatusCode::FORBIDDEN, "{answer}");
    let retry_all = json!({ "path": "/jobs", "action": "retry", "state": "dead" });
    let (status, answer) = browser.post("change_jobs", retry_all).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    assert_eq!([&answer["changed"], &answer["refused"]], [0, 1]);
    assert!(zk.exists(&path).await.unwrap().is_some());

    let job = zk.get(&path).await.unwrap().data;
    zk.delete(&path).await.unwrap();
    zk.create(&path, job).acl([workers, readers]).await.unwrap();
    let retry = json!({ "path": "/jobs", "action": "retry", "id": id });
    let (status, answer) = browser.post("change_job", retry).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    let ready = zk.children("/jobs/ready").await.unwrap().names.remove(0);
    let (acl, _) = zk.get_acl(format!("/jobs/ready/{ready}")).await.unwrap();
    assert_eq!(acl[0], Acl::new(Perms::ALL, Id::new("digest", "worker:x")));
}

#[tokio::test]
async fn unreadable_jobs_are_named_and_stop_no_other_job() {
    let (zk, mut browser) = start_console().await;
    for directory in ["ready", "delayed", "dead/note"] {
        zk.ensure(format!("/jobs/{directory}")).await.unwrap();
    }
    // The unreadable jobs fill more than a page, and are also the last ones.
    let private = act_as_alice(&zk).await;
    for (owner, count) in [(&private, 1100), (&*zk, 2), (&private, 3)] {
        let create = owner.create("/jobs/dead/1700000000000-", r#"{"args":1}"#);
        let creates = vec![create.sequential(); count].into_iter();
        creates.fold(zk.txn(), zk_client::Txn::op).await.unwrap();
    }
    let dead = &browser.get("recipe?path=/jobs").await["dead"];
    assert_eq!(dead["count"], 1105);
    assert_eq!(dead["unreadable"][0], "/jobs/dead/1700000000000-0000000001");

    let mut retry = json!({ "path": "/jobs", "action": "retry", "state": "dead" });
    let mut changed = 0;
    let mut refused = 0;
    loop {
        let (status, chunk) = browser.post("change_jobs", retry.clone()).await;
        assert_eq!(status, StatusCode::OK, "{chunk}");
        changed += chunk["changed"].as_u64().unwrap();
        refused += chunk["refused"].as_u64().unwrap();
        if chunk["cursor"].is_null() {
            break;
        }
        retry["cursor"] = chunk["cursor"].clone();
    }
    assert_eq!((changed, refused), (2, 1103));
}

#[tokio::test]
async fn a_ready_job_is_deleted_by_its_id_unless_it_is_claimed() {
    let (zk, mut browser) = start_console().await;
    let ids = JobQueue::new(&zk, "/jobs").put_all(&[1, 2]).await.unwrap();
    zk.ensure("/jobs/running/qn-0000000000").await.unwrap();
    for (id, status) in [
        (ids[0], StatusCode::CONFLICT),
        (ids[1], StatusCode::OK),
        (ids[1], StatusCode::NOT_FOUND),
    ] {
        let delete = json!({ "path": "/jobs", "action": "delete", "id": id });
        assert_eq!(browser.post("change_job", delete).await.0, status);
    }
}

#[tokio::test]
async fn a_delayed_job_is_retried_or_deleted_by_its_id() {
    let (zk, mut browser) = start_console().await;
    let queue = JobQueue::new(&zk, "/jobs");
    for action in ["retry", "delete"] {
        let id = queue
            .put_after(Duration::from_secs(3600), &1)
            .await
            .unwrap();
        let change = json!({ "path": "/jobs", "action": action, "id": id });
        for status in [StatusCode::OK, StatusCode::NOT_FOUND] {
            assert_eq!(browser.post("change_job", change.clone()).await.0, status);
        }
        let stats = queue.stats().await.unwrap();
        assert_eq!((stats.ready, stats.delayed), (1, 0));
    }
}

/// Repeats a request for all jobs as the page does, and calls `between` before each further chunk.
/// Returns the number of changed jobs in each chunk.
async fn change_all_jobs(
    browser: &mut Browser,
    mut request: Value,
    between: impl AsyncFn(),
) -> Vec<u64> {
    let mut counts = Vec::new();
    loop {
        let (status, chunk) = browser.post("change_jobs", request.clone()).await;
        assert_eq!(status, StatusCode::OK, "{chunk}");
        counts.push(chunk.get("changed").unwrap().as_u64().unwrap());
        let cursor = chunk.get("cursor").unwrap();
        if cursor.is_null() {
            return counts;
        }
        *request.get_mut("cursor").unwrap() = cursor.clone();
        between().await;
    }
}

#[tokio::test]
async fn a_purge_has_bounded_chunks_and_leaves_later_and_claimed_jobs() {
    let (zk, mut browser) = start_console().await;
    let queue = JobQueue::new(&zk, "/jobs");
    queue.put_all(&[1; 1200]).await.unwrap();
    zk.ensure("/jobs/running/qn-0000000000").await.unwrap();
    zk.create("/jobs/ready/notes", "").await.unwrap();
    let purge = json!({ "path": "/jobs", "action": "delete", "state": "ready", "cursor": null });
    let put = async || _ = queue.put(&2).await.unwrap();
    let counts = change_all_jobs(&mut browser, purge, put).await;
    assert_eq!(counts, [499, 500, 200]);
    assert_eq!(zk.children("/jobs/ready").await.unwrap().names.len(), 4);
}

#[tokio::test]
async fn retrying_all_delayed_jobs_takes_each_failed_job_once() {
    let (zk, mut browser) = start_console().await;
    let queue = JobQueue::new(&zk, "/jobs");
    let reminder = queue
        .put_after(Duration::from_secs(3600), &1)
        .await
        .unwrap();
    let fail = async || {
        let create = zk.create("/jobs/delayed/4000000000000-", r#"{"args":2,"attempts":1}"#);
        create.sequential().await.unwrap();
    };
    fail().await;
    let retry = json!({ "path": "/jobs", "action": "retry", "state": "delayed", "cursor": null });
    assert_eq!(change_all_jobs(&mut browser, retry, fail).await, [1, 0]);
    let jobs = browser.get("recipe?path=/jobs").await;
    assert_eq!(jobs["ready"]["jobs"][0]["attempts"], 1, "{jobs}");
    assert_eq!(jobs["delayed"]["jobs"][0]["id"], json!(reminder), "{jobs}");
    assert_eq!(jobs["delayed"]["count"], 2, "{jobs}");
}

#[tokio::test]
async fn a_purge_and_a_pause_need_the_rights_of_the_user() {
    let (zk, mut browser) = start_console().await;
    create_dead_letter(&act_as_alice(&zk).await).await;
    let purge = json!({ "path": "/jobs", "action": "delete", "state": "dead" });
    let pause = json!({ "path": "/jobs", "is_paused": true });
    for expected in [StatusCode::FORBIDDEN, StatusCode::OK] {
        assert_eq!(browser.post("change_jobs", purge.clone()).await.0, expected);
        assert_eq!(browser.post("pause_jobs", pause.clone()).await.0, expected);
        browser.log_in_as_alice().await;
    }
}

#[tokio::test]
async fn a_queue_shows_its_pause_and_a_pause_creates_no_queue() {
    let (zk, mut browser) = start_console().await;
    JobQueue::new(&zk, "/jobs").put(&1).await.unwrap();
    for is_paused in [true, false] {
        let pause = json!({ "path": "/jobs", "is_paused": is_paused });
        assert_eq!(browser.post("pause_jobs", pause).await.0, StatusCode::OK);
        let jobs = browser.get("recipe?path=/jobs").await;
        assert_eq!(jobs["is_paused"], is_paused, "{jobs}");
    }
    let typo = json!({ "path": "/typo", "is_paused": true });
    assert_eq!(
        browser.post("pause_jobs", typo).await.0,
        StatusCode::NOT_FOUND
    );
    assert!(zk.exists("/typo").await.unwrap().is_none());
}

#[tokio::test]
async fn a_rollback_needs_the_rights_of_a_publisher_and_keeps_the_value_private() {
    let (zk, mut browser) = start_console().await;
    let store = ConfigStore::new(&act_as_alice(&zk).await, "/limit");
    store.publish(&1).await.unwrap();
    store.publish(&2).await.unwrap();
    let rollback = json!({ "path": "/limit", "number": 0 });
    assert_eq!(
        browser.post("rollback", rollback.clone()).await.0,
        StatusCode::FORBIDDEN
    );

    browser.log_in_as_alice().await;
    assert_eq!(browser.post("rollback", rollback).await.0, StatusCode::OK);
    assert_eq!(store.get().await.unwrap(), Some(1));
    let (acl, _) = zk.get_acl("/limit/history/v-0000000002").await.unwrap();
    assert_eq!(acl, zk.get_acl("/limit").await.unwrap().0);
}
