//! Makes sure that the directory of a queue's claims belongs to nobody else.
//!
//! A consumer skips each item whose name exists in that directory. If the directory is another
//! queue, the items of that queue would hide those of this one. So the consumer reports a znode
//! that is no claim. It checks the directory at its start, and later each claim that lasts.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use zk_client::__private::READS_PER_REQUEST_MAX;
use zk_client::{ErrorKind, Handle};

use super::watched_children::ItemKeyAndName;
use crate::error::{Error, Result};
use crate::layout::{child_path, fits_among_claims, is_claim_kind, is_reserved_name};
use crate::support::clock::now;

/// Most claims end earlier, and so cost the idle consumers no request.
const CHECK_DELAY: Duration = Duration::from_secs(2);

/// The most children that a consumer checks at its start.
const FIRST_CHECKED_MAX: u32 = 4;

/// Returns whether the directory exists. Fails if one of its first children is no claim.
pub(super) async fn check_claims_directory(zk: &Handle, directory: &str) -> Result<bool> {
    match zk.exists(directory).await? {
        Some(stat) if stat.num_children > 0 => {}
        stat => return Ok(stat.is_some()),
    }
    let page = zk.child_pages(directory).max_count(FIRST_CHECKED_MAX);
    let Some(page) = page.first_page_names().optional().await? else {
        return Ok(false);
    };
    if let Some(name) = page.names.iter().find(|name| !fits_among_claims(name)) {
        return Err(foreign_claim_error(child_path(directory, name)));
    }
    let names = page.names.iter().filter(|name| !is_reserved_name(name));
    check_claims(zk, directory, names.take(FIRST_CHECKED_MAX as usize)).await?;
    Ok(true)
}

/// The claims that one watching consumer has checked, and those that it checks next.
#[derive(Debug, Default)]
pub(super) struct ClaimCheck {
    checked: BTreeSet<ItemKeyAndName>,
    planned: Option<(Instant, BTreeSet<ItemKeyAndName>)>,
}

impl ClaimCheck {
    /// Returns the time of the next check, or `None` if all these claims are checked.
    pub(super) fn plan(&mut self, claims: &BTreeSet<ItemKeyAndName>) -> Option<Instant> {
        if self.planned.is_none() {
            self.checked.retain(|claim| claims.contains(claim));
            let unchecked = BTreeSet::from_iter(claims.difference(&self.checked).cloned());
            self.planned = (!unchecked.is_empty()).then(|| (now() + CHECK_DELAY, unchecked));
        }
        self.planned.as_ref().map(|(time, _)| *time)
    }

    /// Whether one of the planned claims still exists.
    pub(super) fn has_lasting_claim(&self, claims: &BTreeSet<ItemKeyAndName>) -> bool {
        let planned = self.planned.as_ref();
        planned.is_some_and(|(_, planned)| !planned.is_disjoint(claims))
    }

    /// Checks the planned claims that still exist.
    pub(super) async fn run(
        &mut self,
        zk: &Handle,
        directory: &str,
        claims: &BTreeSet<ItemKeyAndName>,
    ) -> Result<()> {
        let Some((_, mut planned)) = self.planned.take() else {
            return Ok(());
        };
        planned.retain(|claim| claims.contains(claim));
        let names = Vec::from_iter(planned.iter().map(|(_, name)| name));
        check_claims(zk, directory, names).await?;
        self.checked.append(&mut planned);
        Ok(())
    }
}

async fn check_claims(
    zk: &Handle,
    directory: &str,
    names: impl IntoIterator<Item = &String>,
) -> Result<()> {
    let paths = Vec::from_iter(names.into_iter().map(|name| child_path(directory, name)));
    // The znodes can be the whole backlog of another queue, so stop at the first batch that fails.
    for paths in paths.chunks(READS_PER_REQUEST_MAX) {
        for (path, read) in paths.iter().zip(zk.get_all(paths).await) {
            match read {
                Ok((node, _)) if is_claim_kind(&node.stat) => {}
                Ok(_) => return Err(foreign_claim_error(path.clone())),
                // Another consumer may protect its claims.
                Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

const fn foreign_claim_error(path: String) -> Error {
    let expected = "the claim of an item";
    Error::ForeignZnode { path, expected }
}
