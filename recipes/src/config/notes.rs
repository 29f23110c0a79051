//! The notes of revisions: the author, the message, and the time for a confirmation.
//!
//! A revision has only its value, no children and no siblings of another kind, so that all releases
//! can read and trim the history. So its note has the same name in a second directory. One
//! transaction creates both.

use zk_client::ops::Pending;
use zk_client::{Children, ErrorKind, Handle, Txn, Zxid};

use super::history::{parse_numbers, revision_name};
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_NOTES, ChangeNote};
use crate::support::arguments::invalid_argument;

/// The longest message, and the longest name of an author.
const TEXT_BYTES_MAX: usize = 1_000;

pub(super) fn check_note(note: &ChangeNote) -> Result<()> {
    for (name, text) in [("message", &note.message), ("author", &note.author)] {
        let bytes = text.as_ref().map_or(0, String::len);
        if bytes > TEXT_BYTES_MAX {
            let length = format_args!("of {bytes} bytes");
            return Err(invalid_argument(name, length, "at most 1,000 bytes"));
        }
    }
    Ok(())
}

/// The note that has the number of a revision.
#[derive(Debug, Default)]
pub struct StoredNote {
    note: ChangeNote,
    czxid: Zxid,
}

impl StoredNote {
    /// Returns the note for the revision with this czxid. An older note is left from a deleted
    /// history, and does not count.
    #[must_use]
    pub fn of_revision(self, czxid: Zxid) -> ChangeNote {
        match self.czxid >= czxid {
            true => self.note,
            false => ChangeNote::default(),
        }
    }
}

/// Reads the note that has this number. It is empty if there is none.
///
/// # Errors
/// If a server refuses the request.
pub async fn read_note(zk: &Handle, path: &str, number: i32) -> zk_client::Result<StoredNote> {
    let Some(node) = zk.get(note_path(path, number)).optional().await? else {
        return Ok(StoredNote::default());
    };
    Ok(StoredNote {
        note: ChangeNote::from_node(&node.data, &node.stat).unwrap_or_default(),
        czxid: node.stat.czxid,
    })
}

pub(super) fn list_notes(zk: &Handle, path: &str) -> Pending<Option<Children>> {
    zk.children(child_path(path, CONFIG_NOTES)).optional()
}

/// The note of a revision that a transaction creates.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewNote<'a> {
    pub(super) note: &'a ChangeNote,
    pub(super) number: i32,
    /// The numbers of the earlier revisions that stay.
    pub(super) kept: &'a [i32],
}

impl NewNote<'_> {
    /// Adds the note to the transaction, and deletes the notes without a revision.
    pub(super) async fn add_to(self, mut txn: Txn, zk: &Handle, path: &str) -> Result<Txn> {
        let Self { note, number, kept } = self;
        let names = match list_notes(zk, path).await? {
            Some(children)
                if children.stat.data_length > 0 || children.stat.ephemeral_owner != 0 =>
            {
                return Err(foreign_znode_error(child_path(path, CONFIG_NOTES)));
            }
            Some(children) => children.names,
            None => {
                zk.ensure(child_path(path, CONFIG_NOTES)).await?;
                Vec::new()
            }
        };
        let mut expired = parse_numbers(&names);
        expired.retain(|number| !kept.contains(number));
        let paths = Vec::from_iter(expired.iter().map(|number| note_path(path, *number)));
        for (expired_path, reply) in paths.iter().zip(zk.get_all(&paths).await) {
            let is_note = match reply {
                Ok((node, _)) => ChangeNote::from_node(&node.data, &node.stat).is_some(),
                // A publisher that cannot copy the ACL makes its notes private.
                Err(error) if error.kind() == ErrorKind::NoAuth => true,
                Err(error) if error.kind() == ErrorKind::NoNode => continue,
                Err(error) => return Err(error.into()),
            };
            if is_note {
                txn = txn.delete(expired_path);
            } else if *expired_path == note_path(path, number) {
                return Err(foreign_znode_error(expired_path.clone()));
            }
        }
        Ok(txn.op(zk.create(note_path(path, number), note.encode())))
    }
}

fn note_path(path: &str, number: i32) -> String {
    child_path(&child_path(path, CONFIG_NOTES), &revision_name(number))
}

const fn foreign_znode_error(path: String) -> Error {
    Error::ForeignZnode {
        path,
        expected: "a note of a configuration, or the directory of such notes",
    }
}
