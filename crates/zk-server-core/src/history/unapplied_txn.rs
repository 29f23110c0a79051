//! A transaction that is sent to the log and not applied to the tree yet.

use bytes::Bytes;
use zk_proto::quorum::EnsembleConfig;
use zk_proto::{DecodeError, OpCode, Reader, Record as _, Txn, TxnDigest, TxnHeader, TxnRecord};

#[derive(Debug, Clone)]
pub(crate) struct UnappliedTxn {
    pub(crate) header: TxnHeader,
    pub(crate) txn: Txn,
    /// The tree's digest after the transaction, as computed by the server that made the
    /// transaction.
    pub(crate) digest: Option<u64>,
    /// The encoded transaction, to be sent to learners.
    pub(crate) record: Bytes,
}

impl UnappliedTxn {
    /// Decodes a transaction that another server made.
    pub(crate) fn decode(record: Bytes) -> Result<Self, DecodeError> {
        let TxnRecord {
            header,
            txn,
            digest,
        } = TxnRecord::decode(&mut Reader::new(&record))?;
        let digest = digest.filter(|digest| digest.version == TxnDigest::VERSION);
        Ok(Self {
            header,
            txn,
            digest: digest.map(|digest| digest.tree_digest),
            record,
        })
    }

    /// The membership in a reconfig's transaction. `None` for other transactions.
    pub(crate) fn reconfig(&self) -> Option<EnsembleConfig> {
        match &self.txn {
            Txn::SetData {
                data: Some(data), ..
            } if self.header.op == OpCode::RECONFIG => {
                core::str::from_utf8(data).ok()?.parse().ok()
            }
            _ => None,
        }
    }
}
