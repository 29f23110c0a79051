//! Transactions in logs and proposals.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use zk_proto::{Reader, Record, TxnRecord};

fuzz_target!(|input: &[u8]| {
    let body = Bytes::copy_from_slice(input);
    let Ok(record) = TxnRecord::decode(&mut Reader::new(&body)) else {
        return;
    };
    // A transaction has only one encoded form, so encoding it again must produce the same bytes.
    let bytes = record.to_bytes();
    let again = TxnRecord::decode(&mut Reader::new(&bytes)).expect("the encoding is valid");
    assert_eq!(again.to_bytes(), bytes);
});
