//! A minimal HTTP client for the demonstration and the test.

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Sends a request such as `GET /ready`, and returns the response as in `200 ok`.
pub(crate) async fn call(address: &str, request: &str, body: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let length = body.len();
    let request = format!("{request} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await?;
    read_response(stream).await
}

/// Reads up to the end of the connection, and returns the status code and the body.
pub(crate) async fn read_response(mut stream: TcpStream) -> Result<String> {
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response
        .split_once("\r\n\r\n")
        .context("no HTTP response")?;
    let status = head.split(' ').nth(1).context("no HTTP status")?;
    Ok(format!("{status} {body}"))
}
