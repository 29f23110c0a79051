//! Finds jobs by their ids. A search keeps one page of a directory in memory.

use std::collections::{BTreeMap, BTreeSet};

use zk_client::ops::{Child, ChildPage, ChildPages};
use zk_client::{ErrorKind, Handle};

use super::JobId;
use super::record::{id_of_job, parse_id_in_name};
use super::store::JobStore;
use crate::error::Result;
use crate::layout::JobDirectory;

/// The state of a search in one directory.
pub(super) struct JobSearch {
    directory: JobDirectory,
    missing: BTreeSet<JobId>,
    /// The ids of the jobs that were found, by the names of their znodes.
    pub(super) found: BTreeMap<String, JobId>,
    /// Whether the search has met a job whose id this client may not read.
    pub(super) has_hidden_ids: bool,
}

impl JobStore {
    /// Reads the jobs only if their names do not suffice. The name of a ready job has no id, and
    /// neither has a name of the first format.
    pub(super) async fn find_jobs(
        &self,
        zk: &Handle,
        directory: JobDirectory,
        ids: BTreeSet<JobId>,
    ) -> Result<JobSearch> {
        let path = self.path_of(directory);
        let mut search = JobSearch {
            directory,
            missing: ids,
            found: BTreeMap::new(),
            has_hidden_ids: false,
        };
        let mut needs_data = directory == JobDirectory::Ready;
        if !needs_data {
            let id_in_name = |child: &Child| {
                let id = parse_id_in_name(&child.name);
                needs_data |= id.is_none();
                id
            };
            search.visit(zk.child_pages(&path), id_in_name).await?;
        }

        if needs_data {
            let mut has_hidden_ids = false;
            let id_of_child = |Child { name, node, .. }: &Child| {
                has_hidden_ids |= node.is_none() && parse_id_in_name(name).is_none();
                Some(id_of_job(name, node.as_ref()))
            };
            let pages = zk.child_pages(&path).with_data();
            search.visit(pages, id_of_child).await?;
            search.has_hidden_ids = has_hidden_ids;
        }
        Ok(search)
    }
}

impl JobSearch {
    /// Reads pages until no id is missing.
    async fn visit(
        &mut self,
        mut pages: ChildPages,
        mut id_of: impl FnMut(&Child) -> Option<JobId>,
    ) -> Result<()> {
        while !self.missing.is_empty()
            && let Some(page) = read_next_page(&mut pages).await?
        {
            for child in page.children {
                if !self.directory.is_job_name(&child.name) {
                    continue;
                }
                if let Some(id) = id_of(&child).and_then(|id| self.missing.take(&id)) {
                    self.found.insert(child.name, id);
                }
            }
        }
        Ok(())
    }
}

/// A missing directory has no pages.
pub(super) async fn read_next_page(pages: &mut ChildPages) -> Result<Option<ChildPage>> {
    match pages.try_next().await {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
        page => Ok(page?),
    }
}
