//! A minimal HTTP client for the demonstration and the test.

use anyhow::{Context, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Sends a request such as `GET /status`, and returns the body of the response.
pub(crate) async fn call(address: &str, request: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let length = body.len();
    let request = format!("{request} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await?;
    read_body(stream).await
}

/// Reads a successful response up to the end of the connection.
pub(crate) async fn read_body(mut stream: TcpStream) -> anyhow::Result<String> {
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response
        .split_once("\r\n\r\n")
        .context("no HTTP response")?;
    ensure!(head.contains(" 200 OK"), "the request has failed: {head}");
    Ok(body.to_owned())
}
