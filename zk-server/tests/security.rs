//! TLS and SASL on each port of a server. zk-tls and zk-sasl test the files and the mechanisms.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tempfile::{TempDir, tempdir};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zk_client::{
    Acl, Client, ClientBuilder, ClientLogin, ErrorCode, ErrorKind, Id, Perms, TlsConfig,
};
use zk_proto::quorum::{FromLearner, InitialMessage, InitialMessageFormat};
use zk_proto::{OpCode, Record, RequestHeader, ServerId, Xid, Zxid, write_frame};
use zk_server::{
    Config, RunningServer, Server, ServerError, ServerStatus, describe_security, query_role,
};
use zk_testkit::Ensemble;
use zk_testkit::raw::AsyncRawClient;
use zk_tls::{TlsContext, TlsStream};

use crate::common::secured::{
    ADMIN_LINES, SASL_LINES, TLS_LINES, exchange, golden, http_get, parse_config, tls,
};
use crate::common::{
    WAIT_MAX, assert_contains, connect_request, send_four_letter_word, wait_for_status, wait_until,
};

async fn try_start(lines: &str) -> Result<(TempDir, RunningServer), ServerError> {
    let dir = tempdir().unwrap();
    let config = parse_config(dir.path(), lines);
    Ok((dir, Server::builder().config(config).start().await?))
}

/// Also returns the address of the ordinary client port.
async fn start(lines: &str) -> (TempDir, RunningServer, SocketAddr) {
    let lines = format!("clientPort=0 clientPortAddress=127.0.0.1 {lines}");
    let (dir, server) = try_start(&lines).await.unwrap();
    let address = server.local_addr();
    (dir, server, address)
}

fn client(address: SocketAddr) -> ClientBuilder {
    Client::builder().servers(address.to_string())
}

/// Connects with more and more time until an attempt has its result, and returns the error.
async fn refusal(builder: ClientBuilder) -> String {
    for time_ms in (0..7).map(|round| 200 << round) {
        let builder = builder
            .clone()
            .connect_timeout(Duration::from_millis(time_ms));
        let error = builder.connect().await.unwrap_err().to_string();
        if !error.contains("does not open a session") && !error.contains("no attempt") {
            return error;
        }
    }
    panic!("no attempt has ended")
}

async fn identities(builder: ClientBuilder) -> Vec<String> {
    let ids = builder.connect().await.unwrap().who_am_i().await.unwrap();
    let proved = ids.iter().filter(|id| id.scheme != "ip");
    proved
        .map(|id| format!("{}:{}", id.scheme, id.id))
        .collect()
}

#[tokio::test]
async fn the_secure_port_serves_only_clients_with_a_valid_certificate() {
    let (_dir, server, plain) = start(TLS_LINES).await;
    let secure = client(server.secure_addr().unwrap());
    let valid = secure.clone().java_tls(tls(Some("client.pem")));
    assert_eq!(identities(valid).await, ["x509:CN=client"]);
    let mut misnamed = tls(Some("client.pem"));
    misnamed.server_name = Some("zk9".into());
    let distrusting = TlsConfig::default().trust_store(golden("other-ca.pem"));
    for (config, cause) in [
        (tls(None), "requires a client certificate"),
        (tls(Some("other-client.pem")), "unknown CA"),
        (tls(Some("expired.pem")), "has expired"),
        (misnamed, "wrong name"),
        (distrusting, "add its CA to the trust store"),
    ] {
        assert_contains(&refusal(secure.clone().java_tls(config)).await, cause);
    }
    assert_contains(&refusal(secure).await, "expects TLS on this port");
    assert_contains(
        &refusal(client(plain).java_tls(tls(None))).await,
        "may not speak TLS",
    );
    let metrics = send_four_letter_word(plain, "mntr").await;
    assert!(!metrics.contains("zk_unsuccessful_handshake\t0\n"));
    assert_contains(&metrics, "zk_tls_certificate_expiry_seconds\t4");
}

#[tokio::test]
async fn a_unified_port_serves_clients_with_and_without_tls() {
    let (_dir, _server, port) = start(&format!(
        "{TLS_LINES} client.portUnification=true ssl.clientAuth=want"
    ))
    .await;
    assert!(identities(client(port)).await.is_empty());
    assert!(
        identities(client(port).java_tls(tls(None)))
            .await
            .is_empty()
    );
    let valid = client(port).java_tls(tls(Some("client.pem")));
    assert_eq!(identities(valid).await, ["x509:CN=client"]);
    assert_contains(
        &refusal(client(port).java_tls(tls(Some("expired.pem")))).await,
        "expired",
    );
    assert_eq!(exchange(port, Some(tls(None)), b"ruok").await, "imok");
}

#[tokio::test]
async fn long_messages_pass_tls_in_both_directions() {
    let (_dir, server, _) = start(TLS_LINES).await;
    let builder = client(server.secure_addr().unwrap()).java_tls(tls(Some("client.pem")));
    let (zk, data) = (builder.connect().await.unwrap(), vec![7; 1_000_000]);
    zk.create("/long", data.clone()).await.unwrap();
    let reads: Vec<_> = (0..20).map(|_| zk.get("/long").submit()).collect();
    for read in reads {
        assert!(read.await.unwrap().data == data);
    }
}

#[tokio::test]
async fn each_message_has_a_tls_record_of_its_own() {
    const PINGS: usize = 5_000;
    let (_dir, server, _) = start(TLS_LINES).await;
    let socket = TcpStream::connect(server.secure_addr().unwrap())
        .await
        .unwrap();
    let context = TlsContext::load(tls(Some("client.pem"))).unwrap();
    let mut stream = context.connect("localhost", socket).await.unwrap();
    let mut requests = bytes::BytesMut::new();
    write_frame(&mut requests, |out| connect_request().encode(out));
    let ping = RequestHeader {
        xid: Xid::PING,
        op: OpCode::PING,
    };
    for _ in 0..PINGS {
        write_frame(&mut requests, |out| ping.encode(out));
    }
    stream.write_all(&requests).await.unwrap();
    stream.flush().await.unwrap();
    for _ in 0..=PINGS {
        // A full buffer can split a message. Its last record must still end with it.
        let mut message = Vec::new();
        let length_of = |bytes: &[u8]| Some(4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize);
        while length_of(&message).is_none_or(|length| message.len() < length) {
            let record = timeout(WAIT_MAX, stream.fill_buf())
                .await
                .unwrap()
                .unwrap()
                .to_vec();
            assert!(!record.is_empty());
            stream.consume(record.len());
            message.extend(record);
        }
        assert_eq!(Some(message.len()), length_of(&message));
    }
}

#[tokio::test]
async fn a_server_does_not_start_with_stores_that_it_cannot_use() {
    for (line, expected) in [
        (
            "ssl.keyStore.password=wrong",
            "server.jks: the password is wrong",
        ),
        ("ssl.keyStore.location=", "needs ssl.keyStore.location"),
        ("ssl.trustStore.location=", "needs ssl.trustStore.location"),
        (
            "ssl.ciphersuites=TLS_RSA_WITH_AES_128_CBC_SHA",
            "allow no connection",
        ),
        (
            "ssl.keyStore.location=@p384.pem \
             ssl.ciphersuites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "no cipher suite fits",
        ),
    ] {
        let error = try_start(&format!("{TLS_LINES} {line}")).await.unwrap_err();
        assert_contains(&error.to_string(), expected);
        assert_eq!(error.exit_code(), 2);
    }
}

#[tokio::test]
async fn the_server_reloads_its_stores_and_keeps_them_while_a_file_is_broken() {
    let files = tempdir().unwrap();
    let ca = files.path().join("ca.pem");
    fs::copy(golden("ca.pem"), &ca).unwrap();
    let lines = format!("{TLS_LINES} ssl.trustStore.location={}", ca.display());
    let (_dir, server, plain) = start(&lines).await;
    let secure = client(server.secure_addr().unwrap());
    let shows = async |line: &str| send_four_letter_word(plain, "mntr").await.contains(line);
    fs::write(&ca, "broken").unwrap();
    wait_until("a failed reload", async || {
        shows("tls_reload_failed\t1").await
    })
    .await;
    let old = secure.clone().java_tls(tls(Some("client.pem")));
    old.clone().connect().await.unwrap();
    fs::copy(golden("other-ca.pem"), &ca).unwrap();
    wait_until("a reload", async || shows("tls_reload_failed\t0").await).await;
    assert_eq!(
        identities(secure.java_tls(tls(Some("other-client.pem"))))
            .await
            .len(),
        1
    );
    assert_contains(&refusal(old).await, "unknown CA");
}

/// Sends a request for the headers of `path`. Returns them, or nothing if the server has closed.
async fn request_head(stream: &mut BufReader<TlsStream<TcpStream>>, path: &str) -> String {
    let request = format!("HEAD {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut head = String::new();
    if stream.write_all(request.as_bytes()).await.is_ok() && stream.flush().await.is_ok() {
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap_or(0) > 0 {}
    }
    head
}

async fn connect_with(key_store: &str, address: SocketAddr) -> BufReader<TlsStream<TcpStream>> {
    let context = TlsContext::load(tls(Some(key_store))).unwrap();
    let socket = TcpStream::connect(address).await.unwrap();
    BufReader::new(context.connect("localhost", socket).await.unwrap())
}

fn write_trust_store(path: &Path, names: &[&str]) {
    let contents = names.iter().map(|name| fs::read(golden(name)).unwrap());
    let draft = path.with_extension("new");
    fs::write(&draft, contents.collect::<Vec<_>>().concat()).unwrap();
    fs::rename(draft, path).unwrap();
}

#[tokio::test]
async fn a_reload_closes_the_client_and_admin_connections_of_a_removed_ca_and_no_others() {
    let files = tempdir().unwrap();
    let cas = files.path().join("cas.pem");
    write_trust_store(&cas, &["ca.pem", "other-ca.pem"]);
    let lines = format!(
        "{TLS_LINES} {ADMIN_LINES} admin.forceHttps=true admin.needClientAuth=true \
         admin.idleTimeout=600000 maxSessionTimeout=600000 \
         ssl.trustStore.location={0} ssl.quorum.trustStore.location={0}",
        cas.display()
    );
    let (_dir, server) = try_start(&lines).await.unwrap();
    let mut connections = Vec::new();
    for key_store in ["other-client.pem", "client.pem"] {
        let mut session = connect_with(key_store, server.secure_addr().unwrap()).await;
        let mut request = connect_request();
        request.timeout_ms = 600_000;
        exchange_frame(&mut session, &request).await;
        let mut admin = connect_with(key_store, server.admin_addr().unwrap()).await;
        assert_contains(
            &request_head(&mut admin, "/commands/ruok").await,
            "HTTP/1.1",
        );
        connections.push([session, admin]);
    }
    write_trust_store(&cas, &["ca.pem"]);
    let [removed, [mut session, mut admin]] = connections.try_into().unwrap();
    for mut stream in removed {
        let read = timeout(WAIT_MAX, stream.read_u8()).await;
        read.expect("the server closes an idle connection")
            .unwrap_err();
    }
    let ping = RequestHeader {
        xid: Xid::PING,
        op: OpCode::PING,
    };
    exchange_frame(&mut session, &ping).await;
    assert_contains(
        &request_head(&mut admin, "/commands/ruok").await,
        "HTTP/1.1",
    );
}

async fn exchange_frame(stream: &mut BufReader<TlsStream<TcpStream>>, record: &impl Record) {
    let mut frame = bytes::BytesMut::new();
    write_frame(&mut frame, |out| record.encode(out));
    stream.write_all(&frame).await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut answer).await.unwrap();
}

#[tokio::test]
async fn a_reload_ends_the_links_of_a_member_whose_ca_is_removed() {
    let files = tempdir().unwrap();
    let cas = files.path().join("cas.pem");
    write_trust_store(&cas, &["ca.pem", "other-ca.pem"]);
    let mut ensemble = Ensemble::builder(3).secured().build().await.unwrap();
    for id in ensemble.ids() {
        let key_store = if id == 2 {
            "by-other-ca.pem"
        } else {
            "server.pem"
        };
        let lines = format!(
            "clientPort=0 {ADMIN_LINES} ssl.quorum.keyStore.location=@{key_store} \
             ssl.quorum.trustStore.location={}",
            cas.display()
        );
        let member = ensemble.member(id);
        member.config_mut().quorum.tls = parse_config(Path::new("/data"), &lines).quorum.tls;
        member.start().await.unwrap();
    }
    wait_for_status(&ensemble[2], |status| status.is_serving).await;
    write_trust_store(&cas, &["ca.pem"]);
    wait_for_status(&ensemble[2], |status| status.leader.is_none()).await;
    for id in [1, 3] {
        let has_other_leader =
            |status: &ServerStatus| status.is_serving && status.leader != Some(ServerId(2));
        wait_for_status(&ensemble[id], has_other_leader).await;
    }
}

#[tokio::test]
async fn a_stalled_handshake_makes_room_and_a_part_of_a_record_needs_none() {
    let lines = format!("{TLS_LINES} netty.server.outstandingHandshake.limit=1");
    let (_dir, server, plain) = start(&lines).await;
    let secure = server.secure_addr().unwrap();
    let shows = async |line: &str| send_four_letter_word(plain, "mntr").await.contains(line);
    let (record, mut stalled) = ([0x16, 3, 1, 0, 1, 1], Vec::new());
    for length in 1..=record.len() {
        let mut stream = TcpStream::connect(secure).await.unwrap();
        stream.write_all(&record[..length]).await.unwrap();
        stalled.push(stream);
    }
    wait_until("a handshake", async || {
        shows("outstanding_tls_handshake\t1").await
    })
    .await;
    assert_eq!(
        exchange(secure, Some(tls(Some("client.pem"))), b"ruok").await,
        "imok"
    );
    assert!(shows("tls_handshake_exceeded\t1\n").await);
    stalled[0].write_all(&record[1..]).await.unwrap();
    wait_until("the rest", async || {
        shows("outstanding_tls_handshake\t1").await
    })
    .await;
}

#[test]
fn the_check_reports_an_expired_revocation_list() {
    for (list, warns) in [("current.crl", false), ("expired.crl", true)] {
        let lines = format!("{TLS_LINES} ssl.crl.location=@{list}");
        let report = describe_security(&parse_config(Path::new("/data"), &lines)).unwrap();
        assert_eq!(report.concat().contains("list has expired"), warns);
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the address 127.0.0.2")]
async fn a_server_with_only_a_secure_port_reports_its_role_and_hides_its_console() {
    let lines =
        format!("{TLS_LINES} {ADMIN_LINES} admin.serverAddress=127.0.0.2 admin.console=read-only");
    let (dir, server) = try_start(&lines).await.unwrap();
    let mut config = parse_config(dir.path(), &lines);
    config.client_port.secure.as_mut().unwrap().port = server.secure_addr().unwrap().port();
    assert_eq!(query_role(&config).await.unwrap(), "standalone");
    assert_contains(
        &http_get(server.admin_addr().unwrap(), None, "/", "A: b").await,
        " 403 ",
    );
    let report = describe_security(&config).unwrap().join("\n");
    assert_contains(&report, "hosts: localhost, 127.0.0.1; expires 21");
    assert!(!format!("{report}{config:?}").contains("secret"));
}

#[tokio::test]
async fn a_sasl_login_gives_an_identity_on_every_connection() {
    let (dir, server, port) = start(&format!("{SASL_LINES} superUser=admin")).await;
    let login = |user, password| client(port).sasl(ClientLogin::digest_md5(user, password));
    let bob = login("bob", "secret").connect().await.unwrap();
    let acl = [Acl::new(Perms::ALL, Id::new("auth", ""))];
    bob.create("/own", "").acl(acl).ephemeral().await.unwrap();
    let attacker = client(port).connect().await.unwrap();
    assert_eq!(
        attacker.get("/own").await.unwrap_err().kind().code(),
        ErrorCode::NO_AUTH
    );
    let admin = login("admin", "secret").connect().await.unwrap();
    admin.get("/own").await.unwrap();
    let error = login("bob", "wrong").connect().await.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::AuthFailed), "{error}");

    let hijacked = AsyncRawClient::resume(port, bob.session().id())
        .await
        .unwrap();
    assert!(hijacked.is_none(), "the password follows from the id");
    server.shutdown().await.unwrap();
    let lines = format!(
        "clientPort={} clientPortAddress=127.0.0.1 {SASL_LINES}",
        port.port()
    );
    let config = parse_config(dir.path(), &lines);
    let _server = crate::common::start_when_unlocked(config).await.unwrap();
    bob.with_retry(Default::default())
        .get("/own")
        .await
        .unwrap();
}

#[tokio::test]
async fn a_client_with_a_login_does_not_use_a_server_without_sasl() {
    let (_dir, _server, port) = start("").await;
    let login = ClientLogin::digest_md5("bob", "secret");
    let error = client(port).sasl(login).connect().await.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::AuthFailed), "{error}");
}

#[tokio::test]
async fn a_server_that_requires_sasl_without_a_jaas_file_starts_and_serves_nobody() {
    let (_dir, _server, port) = start("sessionRequireClientSASLAuth=true").await;
    let login = ClientLogin::digest_md5("bob", "secret");
    client(port).sasl(login).connect().await.unwrap_err();
    let anonymous = client(port).connect().await.unwrap();
    let code = anonymous.get("/").await.unwrap_err().kind().code();
    assert_eq!(code, ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
}

#[tokio::test]
async fn a_server_that_requires_sasl_serves_nobody_else() {
    let lines = format!("{SASL_LINES} {ADMIN_LINES} sessionRequireClientSASLAuth=true");
    let (_dir, server, port) = start(&lines).await;
    let login = ClientLogin::digest_md5("bob", "secret");
    assert_eq!(identities(client(port).sasl(login)).await, ["sasl:bob"]);
    let attacker = client(port).auth("digest", "a:b").connect().await.unwrap();
    let code = attacker.get("/").await.unwrap_err().kind().code();
    assert_eq!(code, ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
    let admin = server.admin_addr().unwrap();
    let answer = http_get(admin, None, "/commands/snapshot", "Authorization: ip").await;
    assert_contains(&answer, " 401 ");
}

#[tokio::test]
async fn a_client_that_expects_another_ensemble_is_disconnected() {
    let provider = "org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider";
    let (_dir, _server, port) =
        start(&format!("authProvider.1={provider} ensembleAuthName=a,b")).await;
    assert!(
        identities(client(port).auth("ensemble", "b"))
            .await
            .is_empty()
    );
    assert_contains(
        &refusal(client(port).auth("ensemble", "c\nforged")).await,
        "closed",
    );
}

#[tokio::test]
async fn an_admin_command_accepts_the_certificate_of_an_administrator() {
    let lines = format!(
        "{TLS_LINES} {ADMIN_LINES} admin.forceHttps=true admin.needClientAuth=true \
         admin.rateLimiterIntervalInMS=0"
    );
    let (_dir, server, plain) = start(&lines).await;
    let acl = [("x509", "CN=client"), ("ip", "10.0.0.1")];
    let acl = acl.map(|(scheme, id)| Acl::new(Perms::ALL, Id::new(scheme, id)));
    client(plain)
        .connect()
        .await
        .unwrap()
        .set_acl("/", acl)
        .await
        .unwrap();
    let admin = server.admin_addr().unwrap();
    for (key_store, header, status) in [
        ("client.pem", "Authorization: x509", " 200 "),
        ("server.pem", "Authorization: x509", " 403 "),
        (
            "server.pem",
            "Authorization: ip\r\nX-Forwarded-For: 10.0.0.1",
            " 403 ",
        ),
    ] {
        let answer = http_get(
            admin,
            Some(tls(Some(key_store))),
            "/commands/snapshot",
            header,
        )
        .await;
        assert_contains(&answer, status);
    }
    for tls in [None, Some(tls(None))] {
        assert!(
            !http_get(admin, tls, "/livez", "A: b")
                .await
                .contains("HTTP")
        );
    }
}

/// The admin port has another trust store, so its connection stays.
#[tokio::test]
async fn an_http_connection_loses_the_identity_that_the_client_port_no_longer_trusts() {
    let files = tempdir().unwrap();
    let ca = files.path().join("ca.pem");
    fs::copy(golden("ca.pem"), &ca).unwrap();
    let lines = format!(
        "{TLS_LINES} {ADMIN_LINES} admin.forceHttps=true admin.needClientAuth=true \
         admin.console=read-only ssl.trustStore.location={}",
        ca.display()
    );
    let (_dir, server) = try_start(&lines).await.unwrap();
    let admin = server.admin_addr().unwrap();
    let path = "/console/api/me";
    let mut stream = connect_with("client.pem", admin).await;
    assert_contains(&request_head(&mut stream, path).await, " 200 OK");
    fs::copy(golden("other-ca.pem"), &ca).unwrap();
    wait_until("a reload", async || {
        let answer = http_get(admin, Some(tls(Some("client.pem"))), path, "A: b").await;
        answer.contains("clients need a certificate")
    })
    .await;
    assert_contains(&request_head(&mut stream, path).await, "HTTP/1.1 40");
}

#[tokio::test]
async fn the_http_ports_speak_https() {
    let lines = format!(
        "{ADMIN_LINES} admin.portUnification=true metricsProvider.httpsPort=0 \
         metricsProvider.className=\
         org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider \
         metricsProvider.httpHost=127.0.0.1 metricsProvider.ssl.keyStore.location=@server.pem \
         metricsProvider.ssl.trustStore.location=@ca.pem"
    );
    let (_dir, server, _) = start(&lines).await;
    for tls in [None, Some(tls(None))] {
        assert_contains(
            &http_get(server.admin_addr().unwrap(), tls, "/livez", "A: b").await,
            " 200 ",
        );
    }
    let get = async |tls| {
        http_get(
            server.metrics_addr().unwrap(),
            Some(tls),
            "/metrics",
            "A: b",
        )
        .await
    };
    assert_contains(
        &get(tls(Some("client.pem"))).await,
        "\ninsecure_admin_count 1",
    );
    assert_eq!(get(tls(None)).await, "");
}

/// Claims to be the voter 3 on both ports of member 1. A server would keep such connections open.
async fn assert_attacker_is_refused(ensemble: &Ensemble, tls: Option<TlsConfig>) {
    let (accepted, info) = (Zxid::ZERO, None);
    let learner = FromLearner::FollowerInfo { accepted, info }.to_bytes();
    let mut voter = bytes::BytesMut::new();
    let message = InitialMessage {
        form: InitialMessageFormat::V1,
        server: ServerId(3),
        addresses: zk_proto::quorum::Address::parse("127.0.0.1:1")
            .into_iter()
            .collect(),
    };
    message.encode(&mut voter);
    voter.extend([0; 64]);
    let member = &ensemble[1];
    for (address, bytes) in [
        (member.quorum_address(), &*learner),
        (member.election_address(), &voter),
    ] {
        let answer = exchange(address, tls.clone(), bytes).await;
        assert!(
            answer.is_empty() || answer.starts_with('\x15'),
            "{answer:?}"
        );
    }
}

#[tokio::test]
async fn quorum_tls_refuses_every_certificate_that_names_no_member() {
    // One certificate can have only one extended key usage.
    let change = |config: &mut Config| {
        config.use_tls(&tls(Some("server-only.pem")), 0);
        config.client_port.secure = None;
        config.quorum.tls.dial_key_store = Some(golden("client-only.pem").into());
        config.quorum.always_sends_state = true;
    };
    let ensemble = Ensemble::builder(3).settings(change).start().await.unwrap();
    assert_attacker_is_refused(&ensemble, None).await;
    for key_store in [
        None,
        Some("client.pem"),
        Some("other-name.pem"),
        Some("by-other-ca.pem"),
    ] {
        assert_attacker_is_refused(&ensemble, Some(tls(key_store))).await;
    }
    ensemble
        .client()
        .await
        .unwrap()
        .create("/a", vec![0; 500_000])
        .await
        .unwrap();
}

#[tokio::test]
async fn an_ensemble_forms_with_each_variant_of_quorum_tls() {
    let (ip, name) = ("127.0.0.1", "localhost");
    let separate = "client.keyStore.location=@by-other-ca.pem \
        server.trustStore.location=@other-ca.pem";
    // The host in the own line, the host in the other lines, and the keys below `ssl.quorum`.
    for (own_host, host, keys) in [
        ("0.0.0.0", ip, "clientAuth=need"),
        (name, name, "keyStore.location=@v1.pem"),
        (
            ip,
            ip,
            "keyStore.location=@other-name.pem hostnameVerification=false",
        ),
        (
            ip,
            ip,
            "client.keyStore.location=@other-client.pem clientAuth=none",
        ),
        (ip, ip, separate),
    ] {
        let lines = format!(
            "clientPort=0 {ADMIN_LINES} ssl.quorum.{}",
            keys.replace(' ', " ssl.quorum.")
        );
        let tls = parse_config(Path::new("/data"), &lines).quorum.tls;
        let mut ensemble = Ensemble::builder(2).secured().build().await.unwrap();
        for id in ensemble.ids() {
            let config = ensemble.member(id).config_mut();
            config.quorum.tls = tls.clone();
            let members = &mut config.membership.as_mut().unwrap().ensemble;
            let text = members.to_string().replace(ip, host);
            let [old, new] = [host, own_host].map(|host| format!("server.{id}={host}"));
            assert_contains(&text, &old);
            *members = text.replace(&old, &new).parse().unwrap();
            ensemble.member(id).start().await.unwrap();
        }
        ensemble.leader().await.expect(keys);
    }
}

#[tokio::test]
async fn quorum_sasl_refuses_attackers_and_the_users_of_the_client_port() {
    let mut ensemble = Ensemble::builder(3).secured().build().await.unwrap();
    for id in ensemble.ids() {
        let config = ensemble.member(id).config_mut();
        config.quorum.dials_tls = false;
        if id == 3 {
            config.sasl.own_login = Some(ClientLogin::digest_md5("client", "client-password"));
        }
        ensemble.member(id).start().await.unwrap();
    }
    for id in [1, 2] {
        wait_for_status(&ensemble[id], |status| status.is_serving).await;
    }
    ensemble
        .client()
        .await
        .unwrap()
        .create("/a", "")
        .await
        .unwrap();
    assert_attacker_is_refused(&ensemble, None).await;
    assert!(!ensemble[3].server().status().is_serving);
}

#[tokio::test]
async fn a_secured_ensemble_keeps_sessions_and_acls_when_its_leader_dies() {
    let mut ensemble = Ensemble::builder(3).secured().start().await.unwrap();
    let leader = ensemble.leader().await.unwrap();
    let zk = ensemble
        .client()
        .await
        .unwrap()
        .with_retry(Default::default());
    for (path, id) in [
        ("/x509", Id::new("x509", "CN=client")),
        ("/sasl", Id::new("sasl", "client")),
    ] {
        let acl = [Acl::new(Perms::ALL, id)];
        zk.create(path, "").acl(acl).ephemeral().await.unwrap();
    }
    // Followers forward these identities with each write.
    for id in ensemble.ids() {
        let builder = ClientBuilder::from_config(ensemble.client_config());
        let owner = builder
            .servers(ensemble[id].address().to_string())
            .connect()
            .await
            .unwrap();
        let attacker = client(ensemble[id].server().local_addr())
            .connect()
            .await
            .unwrap();
        for path in ["/x509", "/sasl"] {
            owner.set(path, "1").await.unwrap();
            let refused = attacker.set(path, "2").await.unwrap_err();
            assert_eq!(refused.kind().code(), ErrorCode::NO_AUTH);
        }
    }
    ensemble.member(leader).kill().await;
    assert_eq!(zk.get("/sasl").await.unwrap().data, "1");
}
