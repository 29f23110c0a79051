//! Lets the plain clients of the tests use members that require TLS and SASL.
//!
//! ```text
//! test ── plain ──> gateway of member N ── TLS, then a SASL login ──> secure port of member N
//! ```

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use zk_proto::{
    ConnectResponse, Reader, Record as _, ReplyHeader, Request, Xid, write_frame, write_request,
};
use zk_sasl::{ClientLogin, SaslService};
use zk_testkit::forwarding::accept_connections;
use zk_tls::{StoreFile, TlsConfig, TlsContext, TlsStream};

const SECURE_PORT: u16 = 2281;

/// The gateways of all members. Dropping this closes them.
#[derive(Debug)]
pub(super) struct SecureGateways {
    _runtime: Runtime,
}

#[derive(Debug)]
struct AdminCredentials {
    tls: TlsContext,
    login: ClientLogin,
}

impl SecureGateways {
    /// Each gateway leads to the secure port on its own IP address. `directory` has the files of
    /// the administrator in `tls-and-sasl.md`.
    pub(super) fn start(addresses: &[SocketAddr], directory: &Path) -> Self {
        let key_store =
            StoreFile::new(directory.join("admin.crt")).key_file(directory.join("admin.key"));
        let tls = TlsConfig::default().trust_store(directory.join("ca.pem"));
        let password = std::fs::read_to_string(directory.join("admin.password"));
        let credentials = Arc::new(AdminCredentials {
            tls: TlsContext::load(tls.key_store(key_store)).expect("the guide creates the stores"),
            login: ClientLogin::digest_md5("admin", password.expect("it has a password").trim()),
        });
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime starts");
        for &address in addresses {
            let listener = runtime.block_on(TcpListener::bind(address));
            let listener = listener.expect("the address belongs to the ensemble");
            let member = SocketAddr::new(address.ip(), SECURE_PORT);
            let credentials = Arc::clone(&credentials);
            let forward = move |client| forward(client, member, Arc::clone(&credentials));
            runtime.spawn(accept_connections(listener, forward));
        }
        Self { _runtime: runtime }
    }
}

async fn forward(
    mut client: TcpStream,
    member: SocketAddr,
    credentials: Arc<AdminCredentials>,
) -> io::Result<()> {
    let socket = TcpStream::connect(member).await?;
    socket.set_nodelay(true)?;
    client.set_nodelay(true)?;
    let host = member.ip().to_string();
    let mut server = credentials.tls.connect(&host, socket).await?;
    let mut first_byte = [0];
    client.peek(&mut first_byte).await?;
    let is_four_letter_word = first_byte != [0];
    if !is_four_letter_word {
        let request = read_frame(&mut client).await?;
        server.write_all(&encode_frame(&request)).await?;
        server.flush().await?;
        let response = read_frame(&mut server).await?;
        let session = ConnectResponse::decode(&mut Reader::new(&response));
        if session.map_err(io::Error::other)?.timeout_ms > 0 {
            authenticate(&mut server, &credentials.login, &host).await?;
        }
        client.write_all(&encode_frame(&response)).await?;
    }
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

async fn authenticate(
    server: &mut TlsStream<TcpStream>,
    login: &ClientLogin,
    host: &str,
) -> io::Result<()> {
    let begun = login.begin(SaslService::Clients, host);
    let (mut exchange, first_token) = begun.map_err(io::Error::other)?;
    let mut next_token = Some(first_token);
    while let Some(token) = next_token {
        let mut output = BytesMut::new();
        let token = Some(token.into());
        write_request(&mut output, Xid(0), &Request::Sasl { token });
        server.write_all(&output).await?;
        server.flush().await?;
        let reply = read_frame(server).await?;
        let mut reader = Reader::new(&reply);
        ReplyHeader::decode(&mut reader).map_err(io::Error::other)?;
        let challenge = reader.buffer().map_err(io::Error::other)?;
        let answer = exchange.evaluate(challenge.as_deref());
        next_token = answer.map_err(io::Error::other)?;
    }
    Ok(())
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut content = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut content).await?;
    Ok(content.into())
}

fn encode_frame(content: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    write_frame(&mut frame, |out| out.extend_from_slice(content));
    frame
}
