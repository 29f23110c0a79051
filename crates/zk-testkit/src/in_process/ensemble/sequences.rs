//! Initial data in which sequence numbers start high. No request can set these numbers, so the
//! members read them from a transaction log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use zk_proto::{
    Acl, CreateTxn, LogHeader, OpCode, Record, SessionId, Txn, TxnHeader, TxnRecord, Xid, Zxid,
    encode_entry,
};

/// Writes a log that creates each directory and sets the number of its next sequential child.
pub(super) fn write_sequence_txn_log(
    data_dir: &Path,
    sequences: &BTreeMap<String, i32>,
) -> io::Result<()> {
    let paths: BTreeSet<_> = sequences
        .keys()
        .flat_map(|path| path_and_ancestors(path))
        .collect();
    let mut txns: Vec<_> = paths.into_iter().map(|path| create_txn(path, -1)).collect();
    for (directory, &next) in sequences {
        let path = format!("{directory}/placeholder");
        txns.extend([
            create_txn(&path, next),
            (OpCode::DELETE, Txn::Delete { path }),
        ]);
    }
    let mut log = LogHeader::default().to_bytes().to_vec();
    for (zxid, (op, txn)) in (1..).map(Zxid).zip(txns) {
        let header = TxnHeader {
            session: SessionId(0),
            cxid: Xid(0),
            zxid,
            time_ms: 0,
            op,
        };
        let record = TxnRecord {
            header,
            txn,
            digest: None,
        };
        encode_entry(&record.to_bytes(), &mut log);
    }
    let directory = data_dir.join("version-2");
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("log.1"), log)
}

fn path_and_ancestors(path: &str) -> impl Iterator<Item = &str> {
    let slashes = path.match_indices('/').skip(1);
    slashes.map(|(at, _)| path.split_at(at).0).chain([path])
}

fn create_txn(path: &str, parent_cversion: i32) -> (OpCode, Txn) {
    let create = CreateTxn {
        path: path.to_owned(),
        data: None,
        acl: vec![Acl::open()],
        ephemeral: false,
        parent_cversion,
    };
    (OpCode::CREATE, Txn::Create(create))
}
