//! Decodes frames that were recorded between Apache's client and server, and encodes them to the
//! same bytes. `tests/golden/README.md` describes the format of the recordings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ConnectRequest, ConnectResponse, OpCode, Reader, Record, ReplyHeader, Request, RequestHeader,
    Response, WatcherEvent, Xid,
};

const MULTI_OPS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq)]
enum FrameSender {
    Client,
    Server,
}

struct RecordedFrame {
    from: FrameSender,
    /// Whether the decoder must accept the frame.
    must_decode: bool,
    bytes: Bytes,
}

fn recording_paths() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/client-port");
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    files.sort();
    files
}

/// The connections in one recording. Each is a list of frames.
fn parse_connections(text: &str) -> Vec<Vec<RecordedFrame>> {
    let mut connections = Vec::new();
    for line in text.lines() {
        let (mark, rest) = line.split_once(' ').unwrap_or((line, ""));
        let from = match mark {
            "+" => {
                connections.push(Vec::new());
                continue;
            }
            ">" | ">?" => FrameSender::Client,
            "<" | "<?" => FrameSender::Server,
            _ => continue,
        };
        let frame = RecordedFrame {
            from,
            must_decode: !mark.ends_with('?'),
            bytes: from_hex(rest),
        };
        connections
            .last_mut()
            .expect("a connection begins before its frames")
            .push(frame);
    }
    connections
}

fn from_hex(hex: &str) -> Bytes {
    hex.as_bytes()
        .chunks(2)
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

/// Decodes a frame and compares its encoding. `decode` returns the encoding of the decoded value.
fn check_frame(
    frame: &RecordedFrame,
    context: &str,
    decoded: Result<BytesMut, zk_proto::DecodeError>,
) -> usize {
    match decoded {
        Ok(encoded) if frame.must_decode => assert_eq!(encoded, frame.bytes, "{context}"),
        Err(error) if frame.must_decode => panic!("{context}: {error}"),
        Ok(_) | Err(_) => return 0,
    }
    1
}

fn reencode<R: Record>(reader: &mut Reader<'_>) -> Result<BytesMut, zk_proto::DecodeError> {
    let mut out = BytesMut::new();
    R::decode(reader)?.encode(&mut out);
    Ok(out)
}

fn reencode_request(reader: &mut Reader<'_>) -> Result<BytesMut, zk_proto::DecodeError> {
    let header = RequestHeader::decode(reader)?;
    let request = Request::decode(header.op, reader, MULTI_OPS_MAX)?;
    assert_eq!(request.op(), header.op);
    let mut out = BytesMut::new();
    header.encode(&mut out);
    request.encode(&mut out);
    if matches!(request, Request::Unsupported(_)) {
        out.extend_from_slice(&reader.rest());
    }
    Ok(out)
}

fn reencode_reply(
    reader: &mut Reader<'_>,
    unanswered: &mut BTreeMap<Xid, Vec<OpCode>>,
) -> Result<BytesMut, zk_proto::DecodeError> {
    let header = ReplyHeader::decode(reader)?;
    let mut out = BytesMut::new();
    header.encode(&mut out);
    if header.xid == Xid::NOTIFICATION {
        WatcherEvent::decode(reader)?.encode(&mut out);
        return Ok(out);
    }
    let ops = unanswered
        .get_mut(&header.xid)
        .filter(|ops| !ops.is_empty());
    let op = ops.map(|ops| ops.remove(0)).unwrap_or(OpCode::PING);
    if header.err.is_ok() {
        Response::decode(op, reader)?.encode(&mut out);
    }
    Ok(out)
}

#[test]
fn every_recorded_frame_is_decoded_and_encoded_to_the_same_bytes() {
    let (mut frames, mut ops) = (0, BTreeMap::new());
    for file in recording_paths() {
        let text = fs::read_to_string(&file).unwrap();
        for (number, connection) in parse_connections(&text).iter().enumerate() {
            let mut unanswered: BTreeMap<Xid, Vec<OpCode>> = BTreeMap::new();
            let (mut asked, mut answered) = (false, false);
            for frame in connection {
                let context = format!("{}, connection {number}: {:x}", file.display(), frame.bytes);
                let mut reader = Reader::new(&frame.bytes);
                let decoded = match frame.from {
                    FrameSender::Client if !asked => {
                        asked = true;
                        reencode::<ConnectRequest>(&mut reader)
                    }
                    FrameSender::Server if !answered => {
                        answered = true;
                        reencode::<ConnectResponse>(&mut reader)
                    }
                    FrameSender::Client => {
                        if let Ok(header) = RequestHeader::decode(&mut reader.clone()) {
                            unanswered.entry(header.xid).or_default().push(header.op);
                            *ops.entry(header.op).or_insert(0) += 1;
                        }
                        reencode_request(&mut reader)
                    }
                    FrameSender::Server => reencode_reply(&mut reader, &mut unanswered),
                };
                frames += check_frame(frame, &context, decoded);
            }
        }
    }
    assert!(frames > 300, "only {frames} frames were compared");
    // Apache's server has no operation with a higher number.
    let missing: Vec<_> = OpCode::ALL
        .iter()
        .filter(|op| **op < OpCode::FILTERED_LIST)
        .filter(|op| !ops.contains_key(op) && **op != OpCode::CREATE_SESSION)
        .collect();
    assert!(missing.is_empty(), "no recording of {missing:?}");
}

/// The server derives the password in a handshake from the id of the session.
#[test]
fn session_passwords_are_the_same_as_apaches() {
    let mut seen = 0;
    for file in recording_paths() {
        for connection in parse_connections(&fs::read_to_string(&file).unwrap()) {
            let Some(frame) = connection
                .iter()
                .find(|frame| frame.from == FrameSender::Server)
            else {
                continue;
            };
            let Ok(response) = ConnectResponse::decode(&mut Reader::new(&frame.bytes)) else {
                continue;
            };
            if response.session_id.0 != 0 {
                let derived = zk_proto::session_password(response.session_id);
                assert_eq!(
                    response.password,
                    derived[..],
                    "session {}",
                    response.session_id
                );
                seen += 1;
            }
        }
    }
    assert!(seen > 50, "only {seen} passwords were compared");
}
