//! Notifications on the election port. A decoded notification must contain the same vote after it
//! is encoded in the newest version.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use zk_proto::quorum::{
    ElectionMessage, NOTIFICATION_BYTES_MAX, NOTIFICATION_VERSION, Notification,
};
use zk_proto::split_frame;

fuzz_target!(|input: &[u8]| {
    let mut wire = BytesMut::from(input);
    while let Ok(Some(body)) = split_frame(&mut wire, NOTIFICATION_BYTES_MAX) {
        check_notification(&body);
    }
    check_notification(&Bytes::copy_from_slice(input));
});

fn check_notification(body: &Bytes) {
    let Ok(ElectionMessage::Vote(vote)) = ElectionMessage::decode(body) else {
        return;
    };
    let mut wire = BytesMut::new();
    vote.encode_frame(&mut wire);
    let body = split_frame(&mut wire, NOTIFICATION_BYTES_MAX)
        .unwrap()
        .unwrap();
    let version = NOTIFICATION_VERSION;
    assert_eq!(
        Notification::decode(&body),
        Ok(Notification { version, ..vote })
    );
}
