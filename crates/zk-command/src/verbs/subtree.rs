//! Verbs for a znode and all its descendants.

use futures::stream;
use zk_client::ErrorKind;
use zk_proto::{Acl, WatcherType};

use crate::error::Result;
use crate::output::{Printer, StatOutput, TextOrJson};
use crate::session::CliSession;

/// Deletes a subtree. As in zkCli, its top must exist.
pub(super) async fn delete(session: &CliSession, top: &str, is_atomic: bool) -> Result {
    let zk = session.chroot_handle();
    zk.all_children_number(top).await?;
    if !is_atomic {
        return Ok(zk.delete_all(top).await?);
    }
    match zk.delete_all_atomically(top).await {
        Err(error) if error.kind() == ErrorKind::NotEmpty => {
            Err(anyhow::anyhow!("{top} does not fit into one transaction: omit --atomic").into())
        }
        result => Ok(result?),
    }
}

/// Prints every path. With `watch`, it sets a watch on the children of each znode.
pub(super) async fn list(session: &mut CliSession, out: Printer, top: &str, watch: bool) -> Result {
    let mut walk = if watch {
        session.chroot_handle().walk_with(top, |zk, path| {
            let children = zk.children(path).watched().submit();
            async move {
                let (children, event) = children.await?;
                Ok((Some(event), children.names))
            }
        })
    } else {
        session.chroot_handle().walk_with(top, |zk, path| {
            let children = zk.child_pages(path).names();
            async move { Ok((None, children.await?.names)) }
        })
    };
    while let Some(visited) = walk.try_next().await? {
        if let Some(event) = visited.content {
            session.forward_watch_events(&visited.path, WatcherType::Children, stream::once(event));
        }
        let json = serde_json::json!({ "path": visited.path });
        let text = visited.path;
        out.print(&TextOrJson { json, text })?;
    }
    Ok(())
}

/// Sets the ACL of all znodes. If the output cannot be written any more, it still sets the other
/// ACLs.
pub(super) async fn set_acl(
    session: &CliSession,
    out: Printer,
    top: &str,
    acl: &[Acl],
    (version, stat): (Option<i32>, bool),
) -> Result {
    let mut walk = session.chroot_handle().walk(top);
    let mut printed = Ok(());
    while let Some(visited) = walk.try_next().await? {
        let set = session.chroot_handle().set_acl(visited.path.clone(), acl);
        let set = match version {
            None => set.await,
            Some(version) => set.version(version).await,
        };
        match set {
            Ok(found) if printed.is_ok() && (stat || out.is_json()) => {
                printed = out.print(&StatOutput {
                    path: visited.path,
                    stat: found.into(),
                });
            }
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NoNode && visited.depth > 0 => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(printed?)
}

/// Prints a tree with branches. If `depth` hides the children of a znode, the line contains their
/// number.
pub(super) async fn print_tree(
    session: &CliSession,
    out: Printer,
    top: &str,
    depth_max: Option<usize>,
) -> Result {
    let depth_max = depth_max.unwrap_or(usize::MAX);
    let walk = session.chroot_handle().walk_with(top, |zk, path| {
        let children = zk.child_pages(path).names();
        async move {
            let children = children.await?;
            Ok((children.stat, children.names))
        }
    });
    let mut walk = walk.prune(move |_, depth| depth > depth_max);
    // The number of siblings that still follow, on each level from the top to the current znode.
    let mut left: Vec<usize> = Vec::new();
    while let Some(visited) = walk.try_next().await? {
        left.truncate(visited.depth);
        if let Some(siblings) = left.last_mut() {
            *siblings = siblings.saturating_sub(1);
        }
        let name = visited
            .path
            .rsplit('/')
            .next()
            .filter(|_| visited.depth > 0);
        let mut text = draw_branches(&left) + name.unwrap_or(&visited.path);
        if visited.content.ephemeral_owner != 0 {
            text.push_str(" (ephemeral)");
        }
        if visited.depth == depth_max && !visited.children.is_empty() {
            text.push_str(&format!(" … {} children", visited.children.len()));
        }
        let json = serde_json::json!({
            "path": visited.path,
            "depth": visited.depth,
            "ephemeral": visited.content.ephemeral_owner != 0,
            "data_length": visited.content.data_length,
            "num_children": visited.children.len(),
        });
        out.print(&TextOrJson { json, text })?;
        left.push(visited.children.len());
    }
    Ok(())
}

fn draw_branches(left: &[usize]) -> String {
    let Some((last, above)) = left.split_last() else {
        return String::new();
    };
    let mut text: String = above
        .iter()
        .map(|&siblings| if siblings > 0 { "│   " } else { "    " })
        .collect();
    text.push_str(if *last > 0 {
        "├── "
    } else {
        "└── "
    });
    text
}

#[cfg(test)]
mod tests {
    use super::draw_branches;

    #[test]
    fn a_branch_continues_while_siblings_follow() {
        assert_eq!(draw_branches(&[]), "");
        assert_eq!(draw_branches(&[1]), "├── ");
        assert_eq!(draw_branches(&[1, 0, 2, 0]), "│       │   └── ");
    }
}
