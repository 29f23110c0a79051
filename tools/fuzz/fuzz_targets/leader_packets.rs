//! Packets from a leader to a learner. A decoded packet must be the same after it is encoded and
//! decoded again. An incomplete packet must not be decoded.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use zk_proto::Record;
use zk_proto::quorum::{FromLeader, split_packet};

const PACKET_BYTES_MAX: usize = 0xf_ffff;

fuzz_target!(|input: &[u8]| {
    let mut wire = BytesMut::from(input);
    while let Ok(Some(packet)) = split_packet::<FromLeader>(&mut wire, PACKET_BYTES_MAX) {
        let bytes = packet.to_bytes();
        let mut cut = BytesMut::from(&bytes[..bytes.len() - 1]);
        assert_eq!(
            split_packet::<FromLeader>(&mut cut, PACKET_BYTES_MAX),
            Ok(None)
        );
        let mut again = BytesMut::from(&bytes[..]);
        assert_eq!(split_packet(&mut again, PACKET_BYTES_MAX), Ok(Some(packet)));
        assert!(again.is_empty());
    }
});
