//! The limit of a semaphore, and the znodes that can contain it.

use futures::future::try_join;
use serde::{Deserialize, Serialize};
use zk_client::{ErrorKind, Handle, Node, OneShot};

use crate::error::{Error, Result};
use crate::layout::none_if_refused;

/// Where the number of permits of a [`Semaphore`](crate::Semaphore) is defined.
///
/// If the clients disagree, as during a rolling deployment, the lowest number applies. A client
/// respects its own limit, the fixed limit of each holder, and a number in the semaphore's own
/// znode. The permits of Curator do not show their limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Limit {
    /// This number.
    Fixed(u32),
    /// The data of the semaphore's own znode contains the number as text, such as `5`. kazoo stores
    /// it there. Create that znode before the first call. When the number changes, all clients use
    /// the new one.
    Stored,
    /// The znode at this path contains the number in four bytes, as Curator's `SharedCount` writes
    /// it. When the number changes, all clients use the new one.
    Shared(String),
}

impl From<u32> for Limit {
    fn from(limit: u32) -> Self {
        Self::Fixed(limit)
    }
}

impl Limit {
    pub(super) const fn as_fixed(&self) -> Option<u32> {
        match self {
            Self::Fixed(limit) => Some(*limit),
            Self::Stored | Self::Shared(_) => None,
        }
    }

    /// Returns the limit of the semaphore at `path`, apart from the limits of its holders. With
    /// [`Watching::Yes`], this also returns watches that fire when the limit may have changed.
    pub(super) async fn read(
        &self,
        zk: &Handle,
        path: &str,
        watching: Watching,
    ) -> Result<(u32, Vec<OneShot>)> {
        let own = async {
            let source = match self {
                Self::Fixed(limit) => return Ok((*limit, None)),
                Self::Stored => path,
                Self::Shared(source) => source,
            };
            let (node, watch) = read_node(zk, source, watching).await?;
            let limit = match self {
                Self::Stored => parse_text_limit(&node.data),
                _ => parse_binary_limit(&node.data),
            };
            let path = source.to_owned();
            let limit = limit.ok_or(Error::InvalidLimit { path })?;
            Result::<_>::Ok((limit, watch))
        };
        let stored = async {
            if *self == Self::Stored {
                return Ok(None);
            }
            match read_node(zk, path, watching).await {
                Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
                node => Ok(none_if_refused(node.map(Some))?),
            }
        };
        let ((own, own_watch), stored) = try_join(own, stored).await?;
        let (node, stored_watch) = stored.unzip();
        let stored = node.and_then(|node| parse_text_limit(&node.data));
        let watches = own_watch.into_iter().chain(stored_watch.flatten());
        Ok((own.min(stored.unwrap_or(own)), watches.collect()))
    }
}

/// Whether a read also sets watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Watching {
    Yes,
    No,
}

async fn read_node(
    zk: &Handle,
    path: &str,
    watching: Watching,
) -> zk_client::Result<(Node, Option<OneShot>)> {
    if watching == Watching::No {
        return Ok((zk.get(path).await?, None));
    }
    let (node, watch) = zk.get(path).watched().await?;
    Ok((node, Some(watch)))
}

fn parse_text_limit(data: &[u8]) -> Option<u32> {
    let text = str::from_utf8(data).ok()?;
    text.trim().parse().ok()
}

fn parse_binary_limit(data: &[u8]) -> Option<u32> {
    let bytes = data.try_into().ok()?;
    u32::try_from(i32::from_be_bytes(bytes)).ok()
}
