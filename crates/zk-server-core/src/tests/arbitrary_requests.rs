//! The server survives every request that a client can send, and its log can be replayed
//! afterwards.

use alloc::vec::Vec;

use bytes::Bytes;
use proptest::prelude::*;
use zk_proto::{OpCode, Reader, Request, RequestHeader, Xid};

use super::create_request;
use super::standalone::StandaloneHarness;
use crate::{CoreConfig, IncomingRequest};

const MULTI_OPS_MAX: usize = 16;

fn new_harness() -> StandaloneHarness {
    let mut harness = StandaloneHarness::with_config(CoreConfig {
        extended_types: true,
        enforce_quota: true,
        ..CoreConfig::default()
    });
    let client = harness.connect();
    harness.call_ok(&client, create_request("/a"));
    harness
}

fn send(harness: &mut StandaloneHarness, op: OpCode, body: &Bytes) {
    let client = harness.connect();
    let request = Request::decode(op, &mut Reader::new(body), MULTI_OPS_MAX);
    let header = RequestHeader { xid: Xid(5), op };
    harness.send_batch(
        &client,
        [IncomingRequest {
            header,
            request,
            prepared: None,
        }]
        .into(),
    );
    harness.flush();
    let text = harness.take_effect_lines();
    let is_answered = text.iter().any(|line| line.starts_with("reply"));
    assert!(is_answered, "{op} is answered: {text:?}");
}

fn assert_recovers(harness: &StandaloneHarness) {
    let recovered = harness.recover();
    assert_eq!(recovered.digest_mismatches, 0);
    assert_eq!(recovered.tree.digest(), harness.server.tree().digest());
    assert_eq!(recovered.last_zxid, harness.server.last_zxid());
    let sessions: Vec<_> = recovered.sessions.keys().copied().collect();
    let open: Vec<_> = harness
        .server
        .sessions()
        .map(|session| session.id)
        .collect();
    assert_eq!(sessions, open);
}

#[test]
fn the_server_survives_every_operation_code_with_simple_bodies() {
    let mut harness = new_harness();
    for op in (-128..=127).chain(500..=507).chain(2000..=2005) {
        for body in [
            &[][..],
            &[0; 64],
            &[0xff; 64],
            b"\0\0\0\x02/a\0\0\0\x01x\0\0\0\0\0\0\0\0\0\0\0\0",
            b"\0\0\0\x02/a\xff\xff\xff\xff",
        ] {
            send(&mut harness, OpCode(op), &Bytes::copy_from_slice(body));
        }
    }
    assert_recovers(&harness);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_server_survives_random_bodies(
        requests in prop::collection::vec(
            (prop_oneof![-20..=30i32, 99..=110i32, 500..=506i32, 2001..=2004i32],
                prop::collection::vec(any::<u8>(), 0..80)),
            1..40,
        )
    ) {
        let mut harness = new_harness();
        for (op, body) in requests {
            send(&mut harness, OpCode(op), &body.into());
        }
        assert_recovers(&harness);
    }
}
