//! The records of a snapshot, in the order of the file.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use zk_proto::{Acl, DecodeError, Reader, Record, SnapshotHeader, SnapshotNode, SnapshotSession};

fuzz_target!(|input: &[u8]| {
    let file = Bytes::copy_from_slice(input);
    let _unreadable = read_snapshot(&mut Reader::new(&file));
});

fn read_snapshot(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    SnapshotHeader::decode(reader)?;
    for _ in 0..reader.i32()? {
        SnapshotSession::decode(reader)?;
    }
    for _ in 0..reader.i32()? {
        reader.i64()?;
        reader.vec(12, Acl::decode)?;
    }
    while let Some(node) = SnapshotNode::decode(reader)? {
        let mut out = BytesMut::new();
        node.encode(&mut out);
        let bytes = out.freeze();
        assert_eq!(
            SnapshotNode::decode(&mut Reader::new(&bytes)),
            Ok(Some(node))
        );
    }
    Ok(())
}
