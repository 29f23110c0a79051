//! Verbs for a znode and all its descendants.

use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt as _, stream};
use zk_client::__private::PIPELINE_DEPTH;
use zk_client::ops::Visited;
use zk_client::{ErrorKind, Handle, Outcome, Stat};
use zk_proto::path::join;
use zk_proto::{Acl, WatcherType};
use zk_recipes::__private::CLAIMS_SUFFIX;

use super::partial_walk::{SkippedNodes, walk_past_refusals};
use crate::error::{CliError, Result, print_notice};
use crate::output::{Printer, StatOutput, TextOrJson};
use crate::session::CliSession;
use crate::zkcli;

/// Deletes a subtree. As in zkCli, its top must exist.
pub(super) async fn delete(session: &CliSession, top: &str, is_atomic: bool) -> Result {
    let zk = session.bulk_handle();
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
        walk_past_refusals(&session.bulk_handle(), top, |zk, path| {
            let children = zk.children(path).watched().submit();
            async move {
                let (children, event) = children.await?;
                Ok((Some(event), children.names))
            }
        })
    } else {
        walk_past_refusals(&session.bulk_handle(), top, |zk, path| {
            let children = zk.child_pages(path).names();
            async move { Ok((None, children.await?.names)) }
        })
    };
    let mut skipped = SkippedNodes::new(out);
    while let Some(visited) = walk.try_next().await? {
        if let Some(event) = skipped.check(visited.depth, visited.content)?.flatten() {
            session.forward_watch_events(&visited.path, WatcherType::Children, stream::once(event));
        }
        if visited.depth == 0 || !zkcli::is_active() {
            print_path(out, visited.path.clone())?;
        }
        // zkCli prints all children of a znode before their descendants.
        if zkcli::is_active() {
            for name in &visited.children {
                print_path(out, join(&visited.path, name))?;
            }
        }
    }
    skipped.finish()
}

fn print_path(out: Printer, path: String) -> Result {
    let json = serde_json::json!({ "path": path });
    Ok(out.print(&TextOrJson { json, text: path })?)
}

/// Sets the ACL of all znodes. If the output cannot be written any more, it still sets the other
/// ACLs. An error says how many znodes have the new ACL.
pub(super) async fn set_acl(
    zk: &Handle,
    out: Printer,
    top: &str,
    acl: &[Acl],
    (version, stat): (Option<i32>, bool),
) -> Result {
    let mut walk = walk_past_refusals(zk, top, |zk, path| {
        let children = zk.child_pages(path).names();
        async move { Ok(((), children.await?.names)) }
    });
    // The walk returns a znode after its listing, so the new ACL cannot hide its children.
    let change = async |visited: zk_client::Result<Visited<Result>>| {
        let visited = visited?;
        let changed = match visited.content {
            Ok(()) => set_one_acl(zk, &visited.path, acl, version).await,
            Err(refusal) => Err(refusal),
        };
        Ok((visited.path, visited.depth, changed))
    };
    let mut progress = AclProgress {
        out,
        prints_stats: stat || out.is_json(),
        skipped: SkippedNodes::new(out),
        changed_count: 0,
        has_unknown_outcome: false,
        printed: Ok(()),
    };
    // An error at the top, or another version, ends the command before it changes the next znode.
    if let Some(first) = walk.next().await {
        progress.record(change(first).await)?;
    }
    let sets_in_flight = if version.is_some() { 1 } else { PIPELINE_DEPTH };
    let has_failed = AtomicBool::new(false);
    let walk = walk.take_while(|_| ready(!has_failed.load(Ordering::Relaxed)));
    let mut changes = walk.map(change).buffered(sets_in_flight);
    let mut result = Ok(());
    // The servers also apply the requests behind a failed one, so their replies count.
    while let Some(change) = changes.next().await {
        result = result.and(progress.record(change));
        has_failed.store(result.is_err(), Ordering::Relaxed);
    }
    progress.finish(result)?;
    warn_about_claims(zk, out, top, acl).await;
    Ok(())
}

/// A queue keeps its claims beside its path. That znode can also be somebody else's, so it stays.
async fn warn_about_claims(zk: &Handle, out: Printer, top: &str, acl: &[Acl]) {
    let claims = format!("{top}{CLAIMS_SUFFIX}");
    let has_other_acl = match zk.get_acl(&claims).await {
        Ok((found, _)) => found != acl,
        Err(error) => error.kind() == ErrorKind::NoAuth,
    };
    if has_other_acl {
        let warning = format_args!(
            "warning: {claims} keeps its ACL; if {top} is a queue, its consumers need that \
             directory, so change it too"
        );
        print_notice(out.is_json(), warning);
    }
}

/// What `setAcl -R` has done so far.
struct AclProgress {
    out: Printer,
    prints_stats: bool,
    skipped: SkippedNodes,
    changed_count: usize,
    /// Whether a request without a reply may have changed a further znode.
    has_unknown_outcome: bool,
    printed: std::io::Result<()>,
}

impl AclProgress {
    /// Takes the path, the depth and the result for a znode. Fails if the command must end.
    fn record(&mut self, change: zk_client::Result<(String, usize, Result<Stat>)>) -> Result {
        let (path, depth, changed) = change?;
        let stat = match changed {
            Err(CliError::Client(error)) if error.kind() == ErrorKind::NoNode && depth > 0 => None,
            Err(CliError::Client(error)) if error.kind() != ErrorKind::NoAuth => {
                self.has_unknown_outcome |= error.outcome() == Outcome::Unknown;
                return Err(error.into());
            }
            changed => self.skipped.check(depth, changed)?,
        };
        let Some(stat) = stat else {
            return Ok(());
        };
        self.changed_count += 1;
        if self.prints_stats && self.printed.is_ok() {
            let stat = stat.into();
            self.printed = self.out.print(&StatOutput { path, stat });
        }
        Ok(())
    }

    fn finish(self, result: Result) -> Result {
        let Err(error) = result.and(self.skipped.finish()) else {
            return Ok(self.printed?);
        };
        let at_least = match self.has_unknown_outcome {
            true => "at least ",
            false => "",
        };
        let part = format!(
            "the subtree is partly changed: {at_least}{} of its znodes have the new ACL",
            self.changed_count
        );
        Err(error.after_applied_part(self.out.is_json(), &part))
    }
}

async fn set_one_acl(zk: &Handle, path: &str, acl: &[Acl], version: Option<i32>) -> Result<Stat> {
    let set = zk.set_acl(path, acl);
    Ok(match version {
        None => set.await?,
        Some(version) => set.version(version).await?,
    })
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
    let walk = walk_past_refusals(&session.bulk_handle(), top, |zk, path| {
        let children = zk.child_pages(path).names();
        async move {
            let children = children.await?;
            Ok((children.stat, children.names))
        }
    });
    let mut walk = walk.prune(move |_, depth| depth > depth_max);
    // The number of siblings that still follow, on each level from the top to the current znode.
    let mut left: Vec<usize> = Vec::new();
    let mut skipped = SkippedNodes::new(out);
    while let Some(visited) = walk.try_next().await? {
        let stat = skipped.check(visited.depth, visited.content)?;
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
        match stat {
            None => text.push_str(" (unreadable)"),
            Some(stat) if stat.ephemeral_owner != 0 => text.push_str(" (ephemeral)"),
            Some(_) => {}
        }
        if visited.depth == depth_max && !visited.children.is_empty() {
            text.push_str(&format!(" … {} children", visited.children.len()));
        }
        let json = serde_json::json!({
            "path": visited.path,
            "depth": visited.depth,
            "ephemeral": stat.map(|stat| stat.ephemeral_owner != 0),
            "data_length": stat.map(|stat| stat.data_length),
            "num_children": stat.map(|_| visited.children.len()),
        });
        out.print(&TextOrJson { json, text })?;
        left.push(visited.children.len());
    }
    skipped.finish()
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
    use zk_client::{Client, ErrorCode, Id, OpCode, Perms, Txn};
    use zk_testkit::{FaultProxy, TestServer, client_builder};

    use super::*;

    /// Creates `/t` with directories of ten znodes.
    async fn start_with_tree(directories: usize) -> (TestServer, FaultProxy, Client) {
        let server = TestServer::start().await.unwrap();
        let proxy = server.proxy().await.unwrap();
        let builder = client_builder().servers(proxy.connect_string());
        let zk = builder.connect().await.unwrap();
        let mut paths = vec!["/t".to_owned()];
        for directory in 0..directories {
            paths.push(format!("/t/{directory}"));
            paths.extend((1..10).map(|child| format!("/t/{directory}/{child}")));
        }
        let create = |txn: Txn, path| txn.create(path, "");
        paths.iter().fold(zk.txn(), create).await.unwrap();
        (server, proxy, zk)
    }

    #[tokio::test]
    async fn the_acls_of_a_subtree_are_set_in_few_rounds_even_without_read() {
        let (server, proxy, zk) = start_with_tree(100).await;
        let acl = [Acl::new(Perms::ADMIN, Id::anyone())];
        let set = set_acl(&zk, Printer::new(false), "/t", &acl, (None, false));
        let (result, rounds) = proxy.count_rounds(&zk, set).await;
        result.unwrap();
        assert!(rounds <= 14, "{rounds} rounds");
        let direct = server.client().await.unwrap();
        for directory in 0..100 {
            let (found, _) = direct.get_acl(format!("/t/{directory}/9")).await.unwrap();
            assert_eq!(found, acl);
        }
    }

    #[tokio::test]
    async fn no_acl_changes_after_another_version_or_a_refusal_at_the_top() {
        let (_server, _proxy, zk) = start_with_tree(2).await;
        let out = Printer::new(false);
        let acl = [Acl::new(Perms::READ, Id::anyone())];
        zk.set_acl("/t/0", [Acl::open()]).await.unwrap();
        for version in [Some(0), None] {
            let set = set_acl(&zk, out, "/t", &acl, (version, false));
            set.await.unwrap_err();
            assert_eq!(zk.get_acl("/t/0/1").await.unwrap().0, [Acl::open()]);
        }
    }

    #[tokio::test]
    async fn the_error_counts_the_znodes_that_have_the_new_acl() {
        for version in [Some(0), None] {
            let (_server, proxy, zk) = start_with_tree(60).await;
            let acl = [Acl::new(Perms::READ, Id::anyone())];
            zk.set_acl("/t/1/5", [Acl::open()]).await.unwrap();
            // Without a version, the first znode below the top fails while others are in flight.
            let fail_after_top = async {
                if version.is_some() {
                    return None;
                }
                proxy.wait_for_request(OpCode::SET_ACL).await;
                Some(proxy.inject_error(OpCode::SET_ACL, ErrorCode::THROTTLED_OP))
            };
            let set = set_acl(&zk, Printer::new(false), "/t", &acl, (version, false));
            let (_fault, result) = futures::future::join(fail_after_top, set).await;
            let error = result.unwrap_err();

            let mut changed_count = 0;
            let mut walk = zk.walk("/t");
            while let Some(visited) = walk.try_next().await.unwrap() {
                changed_count += usize::from(zk.get_acl(visited.path).await.unwrap().0 == acl);
            }
            let part = format!("changed: {changed_count} of its znodes have the new ACL");
            assert!(error.to_string().contains(&part), "{part}: {error}");
            assert_eq!(error.to_json()["error"]["outcome"], "partly applied");
        }
    }

    #[test]
    fn a_branch_continues_while_siblings_follow() {
        assert_eq!(draw_branches(&[]), "");
        assert_eq!(draw_branches(&[1]), "├── ");
        assert_eq!(draw_branches(&[1, 0, 2, 0]), "│       │   └── ");
    }
}
