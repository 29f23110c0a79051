//! Compares the CPU time of a read with that of a server that only answers with fixed bytes.
//!
//! That server is one thread of this process. It knows just enough of the protocol for
//! `zk bench read`.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use zk_proto::{
    ConnectResponse, ErrorCode, OpCode, Reader, Record as _, ReplyHeader, RequestHeader, Response,
    SessionId, Stat, Zxid, split_frame, write_frame,
};
use zk_tests::ServerKind;

use crate::BenchOptions;
use crate::deployment::{Deployment, LoadReport, load_command};
use crate::results::BenchmarkResults;
use crate::servers::{CPU_JSON_POINTER, READ_LOAD_ARGS};

/// The servers take the load in turn, so that a change of the machine's speed affects both.
const ROUNDS: u32 = 3;
/// The length of the data that [`READ_LOAD_ARGS`] expects.
const VALUE_BYTES: u16 = 1024;
const READ_BUFFER_BYTES: usize = 16 << 10;

pub(super) fn compare_reads(options: &BenchOptions, results: &mut BenchmarkResults) -> Result<()> {
    let server = Deployment::start(options, ServerKind::Ours, 1)?;
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_io()
        .build()?;
    let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
    let fixed_address = listener.local_addr()?.to_string();
    runtime.spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            // `zk bench` reports a connection that fails.
            tokio::spawn(answer_requests(socket));
        }
    });

    let duration = options.scale_seconds(3);
    let mut our_micros = 0.0;
    let mut fixed_micros = 0.0;
    for _ in 0..ROUNDS {
        let report = server.run_load(READ_LOAD_ARGS, duration)?;
        our_micros += report.number_at(CPU_JSON_POINTER)? / f64::from(ROUNDS);
        let pids = [std::process::id()];
        let mut command = load_command(&fixed_address, &pids, READ_LOAD_ARGS, duration);
        let report = LoadReport::from_command(&mut command)?;
        fixed_micros += report.number_at(CPU_JSON_POINTER)? / f64::from(ROUNDS);
    }
    results.record_value("cpu_micros", our_micros);
    results.record_value("fixed_cpu_micros", fixed_micros);
    results.record_value("ratio", our_micros / fixed_micros);
    Ok(())
}

async fn answer_requests(mut socket: TcpStream) -> Result<()> {
    socket.set_nodelay(true)?;
    let replies = FixedReplies::new();
    let mut input = BytesMut::new();
    let mut output = BytesMut::new();
    let mut has_session = false;
    loop {
        input.reserve(READ_BUFFER_BYTES);
        if socket.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
        while let Some(frame) = split_frame(&mut input, READ_BUFFER_BYTES)? {
            if has_session {
                replies.write_reply(&frame, &mut output)?;
            } else {
                write_session(&mut output);
                has_session = true;
            }
        }
        socket.write_all(&output).await?;
        output.clear();
    }
}

fn write_session(output: &mut BytesMut) {
    let session = ConnectResponse {
        timeout_ms: 40_000,
        session_id: SessionId(1),
        ..ConnectResponse::expired(Some(false))
    };
    write_frame(output, |output| session.encode(output));
}

/// The encoded content of replies. They show that every znode exists.
struct FixedReplies {
    data: Vec<u8>,
    stat: Bytes,
}

impl FixedReplies {
    fn new() -> Self {
        let stat = Stat {
            data_length: VALUE_BYTES.into(),
            ..Stat::default()
        };
        let mut data = Vec::new();
        Response::Data(Some(vec![b'v'; VALUE_BYTES.into()].into()), stat).encode(&mut data);
        let stat = stat.to_bytes();
        Self { data, stat }
    }

    fn write_reply(&self, request: &Bytes, output: &mut BytesMut) -> Result<()> {
        let request = RequestHeader::decode(&mut Reader::new(request)).context("no request")?;
        let (err, content): (_, &[u8]) = match request.op {
            OpCode::GET_DATA => (ErrorCode::OK, &self.data),
            OpCode::EXISTS => (ErrorCode::OK, &self.stat),
            OpCode::CREATE => (ErrorCode::NODE_EXISTS, &[]),
            _ => (ErrorCode::OK, &[]),
        };
        let header = ReplyHeader {
            xid: request.xid,
            zxid: Zxid::ZERO,
            err,
        };
        write_frame(output, |output| {
            header.encode(output);
            output.extend_from_slice(content);
        });
        Ok(())
    }
}
