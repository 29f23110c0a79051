//! Lets the ensemble's clock follow the virtual clock of a run.
//!
//! The clock of the server is real. A recipe that waits for it would need real time, so the network
//! replaces the times in each Stat.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;
use zk_proto::{MultiResult, OpCode, Reader, Record, ReplyHeader, Response, Stat, Zxid};

#[derive(Debug)]
pub(super) struct EnsembleClock {
    started_at: Instant,
    start_time: SystemTime,
    /// When each zxid first appeared in a reply, in ms since 1970. Other runs share the server, so
    /// the reply to a write can have a higher zxid than the write.
    times_ms: BTreeMap<Zxid, i64>,
}

impl EnsembleClock {
    pub(super) fn start() -> Self {
        Self {
            started_at: Instant::now(),
            start_time: SystemTime::now(),
            times_ms: BTreeMap::new(),
        }
    }

    /// Returns the reply with the virtual times of its transactions.
    pub(super) fn replace_times(&mut self, op: OpCode, reply: &Bytes) -> Bytes {
        let mut reader = Reader::new(reply);
        let header = ReplyHeader::decode(&mut reader).unwrap();
        let now_ms = self.now_ms();
        self.times_ms.entry(header.zxid).or_insert(now_ms);
        if !header.err.is_ok() {
            return reply.clone();
        }
        let mut response = Response::decode(op, &mut reader).unwrap();
        for stat in stats_of(&mut response) {
            (stat.ctime, stat.mtime) = (self.time_ms_of(stat.czxid), self.time_ms_of(stat.mzxid));
        }
        let mut replaced = BytesMut::new();
        header.encode(&mut replaced);
        response.encode(&mut replaced);
        replaced.freeze()
    }

    fn time_ms_of(&self, zxid: Zxid) -> i64 {
        let first_reply = self.times_ms.range(zxid..).next();
        first_reply.map_or_else(|| self.now_ms(), |(_, time_ms)| *time_ms)
    }

    fn now_ms(&self) -> i64 {
        let now = self.start_time + self.started_at.elapsed();
        let since_epoch = now.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        since_epoch.as_millis().try_into().unwrap()
    }
}

fn stats_of(response: &mut Response) -> Vec<&mut Stat> {
    match response {
        Response::PathAndStat(_, stat) | Response::Stat(stat) | Response::Data(_, stat) => {
            vec![stat]
        }
        Response::Multi(results) => results.iter_mut().filter_map(stat_of).collect(),
        _ => Vec::new(),
    }
}

const fn stat_of(result: &mut MultiResult) -> Option<&mut Stat> {
    match result {
        MultiResult::Create2(_, stat)
        | MultiResult::SetData(stat)
        | MultiResult::GetData(_, stat) => Some(stat),
        _ => None,
    }
}
