//! Requests that Apache's server lacks: those of ClickHouse Keeper, and our own
//! (`docs/adr/0022-extensions.md`). Their writes become ordinary transactions.

mod list;
mod page;
mod write;

pub use list::{ChildFilter, List, ListWithData};
pub use page::{
    ChildEntry, PAGE_PREDECESSORS_MAX, Page, PageCursor, PageFilter, PageRequest,
    unchanged_child_digest,
};
pub use write::{Add, ExtendedOp, Take};

use crate::{DecodeError, Reader, Writer};

/// Reads an unsigned int.
fn read_u32(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    reader.i32().map(i32::cast_unsigned)
}

/// Reads a bool, and the value if the bool is set.
fn read_option<T>(
    reader: &mut Reader<'_>,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, DecodeError> {
    reader.bool()?.then(|| read(reader)).transpose()
}

fn put_option<T, W: Writer>(out: &mut W, value: Option<T>, put: impl FnOnce(&mut W, T)) {
    out.put_bool(value.is_some());
    if let Some(value) = value {
        put(out, value);
    }
}
