//! The start of a connection to the election port, which is the initial message and a login.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use zk_proto::Record;
use zk_proto::quorum::{AuthPacket, InitialMessage};

const TOKEN_BYTES_MAX: usize = 0xf_ffff;

fuzz_target!(|input: &[u8]| {
    let mut wire = BytesMut::from(input);
    if let Ok(Some(message)) = InitialMessage::split_from(&mut wire) {
        let mut again = BytesMut::new();
        message.encode(&mut again);
        let seen = InitialMessage::split_from(&mut again).unwrap().unwrap();
        assert_eq!((seen.form, seen.server), (message.form, message.server));
        // An encoded IPv6 address can be longer than the received one, so some addresses may not
        // fit any more.
        assert!(
            seen.addresses
                .iter()
                .all(|address| message.addresses.contains(address))
        );
    }
    check_auth_packets(&mut wire);
    check_auth_packets(&mut BytesMut::from(input));
});

fn check_auth_packets(wire: &mut BytesMut) {
    while let Ok(Some(packet)) = AuthPacket::split_from(wire, TOKEN_BYTES_MAX) {
        let bytes = packet.to_bytes();
        assert_eq!(AuthPacket::is_at_start_of(&bytes), Some(true));
        let again = AuthPacket::split_from(&mut BytesMut::from(&bytes[..]), TOKEN_BYTES_MAX);
        assert_eq!(again, Ok(Some(packet)));
    }
}
