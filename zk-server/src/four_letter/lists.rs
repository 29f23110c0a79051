//! Answers that grow with what clients do. Another thread prepares them, and reads from the core in
//! chunks. The loop serves clients between two chunks.

use std::collections::BTreeMap;
use std::io;

use zk_proto::SessionId;
use zk_server_core::{Core, SessionInfo};

use super::{AnswerError, query_if_serving};
use crate::context::ServerContext;

/// Size of one chunk. The loop needs less than a millisecond for it.
const CHUNK_BYTES: usize = 128 << 10;
/// Memory for one entry of a list, without its path.
const ENTRY_BYTES: usize = 128;
/// A list can always use this much, so that operators see the clients while the budget is full.
const LIST_BYTES_MIN: usize = 1 << 20;

/// Entries of the core from a cursor on. Each has the next cursor, and its size without
/// [`ENTRY_BYTES`].
type Entries<'a, C, T> = Box<dyn Iterator<Item = (C, usize, T)> + 'a>;

/// Collects entries and text in at most half of the free memory budget. Above that, writes fail and
/// so does [`finish`](Self::finish). So a caller need not check each write.
pub(crate) struct ListWriter<'a> {
    pub(crate) server: &'a ServerContext,
    text: Vec<u8>,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> ListWriter<'a> {
    pub(crate) fn new(server: &'a ServerContext) -> Self {
        let free = server
            .memory
            .limit_bytes()
            .saturating_sub(server.memory.used_bytes());
        Self {
            server,
            text: Vec::new(),
            bytes: 0,
            bytes_max: LIST_BYTES_MIN.max(free / 2),
        }
    }

    pub(crate) fn finish(mut self) -> Result<String, AnswerError> {
        self.charge(0)?;
        Ok(String::from_utf8(std::mem::take(&mut self.text)).expect("all writes are text"))
    }

    /// The open sessions, ordered by id.
    pub(crate) async fn collect_sessions(&mut self) -> Result<Vec<SessionInfo>, AnswerError> {
        let collect = self.collect(0, |core, from| {
            Box::new(
                core.sessions_from(from)
                    .map(|(next, session)| (next, 0, session)),
            )
        });
        let mut sessions = collect.await?;
        sessions.sort_unstable_by_key(|session| session.id);
        Ok(sessions)
    }

    /// The paths of all ephemeral znodes, by session.
    pub(crate) async fn collect_ephemerals(
        &mut self,
    ) -> Result<BTreeMap<SessionId, Vec<String>>, AnswerError> {
        let collect = self.collect((SessionId(i64::MIN), 0), |core, from| {
            let ephemerals = core.tree().ephemerals_from(from);
            Box::new(ephemerals.map(|(next, path)| (next, path.len(), (next.0, path))))
        });
        let mut by_owner: BTreeMap<SessionId, Vec<String>> = BTreeMap::new();
        for (owner, path) in collect.await? {
            by_owner.entry(owner).or_default().push(path);
        }
        Ok(by_owner)
    }

    /// The paths with data watches, in order. Each path has the sessions that watch it.
    pub(crate) async fn collect_watches(
        &mut self,
    ) -> Result<BTreeMap<String, Vec<SessionId>>, AnswerError> {
        let collect = self.collect(0, |core, from| {
            Box::new(core.watches_from(from).map(|(next, path, mut sessions)| {
                sessions.sort_unstable();
                // `group_by_session` needs memory for each session too.
                let bytes = path.len() + 4 * size_of_val(&*sessions);
                (next, bytes, (path.to_owned(), sessions))
            }))
        });
        Ok(collect.await?.into_iter().collect())
    }

    /// Requests chunks until one is empty.
    async fn collect<C: Copy + Send + 'static, T: Send + 'static>(
        &mut self,
        mut cursor: C,
        entries: fn(&Core, C) -> Entries<'_, C, T>,
    ) -> Result<Vec<T>, AnswerError> {
        let mut all = Vec::new();
        loop {
            let read = move |core: &Core| {
                let (mut entries, mut bytes, mut chunk) = (entries(core, cursor), 0, Vec::new());
                while bytes < CHUNK_BYTES
                    && let Some((next, size, entry)) = entries.next()
                {
                    (cursor, bytes) = (next, bytes + ENTRY_BYTES + size);
                    chunk.push(entry);
                }
                (cursor, bytes, chunk)
            };
            let (next, bytes, chunk) = query_if_serving(self.server, read).await?;
            if chunk.is_empty() {
                return Ok(all);
            }
            self.charge(bytes)?;
            all.extend(chunk);
            cursor = next;
        }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), AnswerError> {
        if self.bytes <= self.bytes_max {
            self.bytes += bytes;
            self.server.memory.charge(bytes);
        }
        let fits = self.bytes <= self.bytes_max;
        fits.then_some(()).ok_or(AnswerError::TooLarge)
    }
}

impl io::Write for ListWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The allocator keeps the smaller buffers that the text has outgrown for a while.
        self.charge(3 * bytes.len())
            .or(Err(io::ErrorKind::OutOfMemory))?;
        self.text.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ListWriter<'_> {
    fn drop(&mut self) {
        self.server.memory.release(self.bytes);
    }
}

/// Groups the watched paths by session.
pub(crate) fn group_by_session(
    watches: &BTreeMap<String, Vec<SessionId>>,
) -> BTreeMap<SessionId, Vec<&str>> {
    let mut by_session: BTreeMap<SessionId, Vec<&str>> = BTreeMap::new();
    for (path, sessions) in watches {
        for &session in sessions {
            by_session.entry(session).or_default().push(path);
        }
    }
    by_session
}
