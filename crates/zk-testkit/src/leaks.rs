//! Lists the znodes that a test may have left behind.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use zk_client::__private::MARKER_DIRECTORY;
use zk_proto::{ErrorCode, Response};

use crate::raw::{AsyncRawClient, get_children};

/// The default time limit of leak checks, for deletions in the background.
pub const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait between two checks. A server does not report when a watch is removed.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The paths of all znodes below `root`, except those of the server itself and the markers that
/// sessions keep for reuse.
pub(crate) async fn list_descendants(
    raw: &mut AsyncRawClient,
    root: &str,
) -> io::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    let mut open = vec![root.to_owned()];
    while let Some(parent) = open.pop() {
        let names = match raw.call(get_children(&parent, false)).await?.into_result() {
            Ok(Response::Children(names)) => names,
            // The znode was deleted after its parent was listed.
            Err(ErrorCode::NO_NODE) => continue,
            Err(ErrorCode::NO_AUTH) => {
                return Err(io::Error::other(format!(
                    "cannot look for leaks below {parent:?}, because its ACL hides its children: \
                     delete or open that znode at the end of the test"
                )));
            }
            other => {
                let text = format!("getChildren {parent:?}: {other:?}");
                return Err(io::Error::other(text));
            }
        };
        let prefix = parent.trim_end_matches('/');
        let names = names
            .iter()
            .filter(|name| !name.starts_with(MARKER_DIRECTORY));
        let children = names.map(|name| format!("{prefix}/{name}"));
        open.extend(children.filter(|path| path != "/zookeeper"));
        if parent != root {
            found.insert(parent);
        }
    }
    Ok(found)
}
