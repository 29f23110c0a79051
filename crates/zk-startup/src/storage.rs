//! Connects the storage worker with the core.

use std::marker::PhantomData;

use zk_proto::quorum::EnsembleConfig;
use zk_server_core::tree::{RecoveredState, TreeOptions};
use zk_storage::WorkerHost;

use crate::config::MembershipFiles;
use crate::{Config, DataError, RecoveryObserver, TreeRestorer};

/// The parts of the storage worker that depend on the server: the tree and the membership files.
#[derive(Debug)]
pub struct ServerStorageHost<O> {
    options: TreeOptions,
    accepts_holes: bool,
    /// The membership files, if this server is in an ensemble that can be reconfigured.
    pub(crate) membership: Option<MembershipFiles>,
    observer: PhantomData<O>,
}

impl<O> ServerStorageHost<O> {
    /// Creates a host that reads histories by the rules of `config`, and has no membership files.
    #[must_use]
    pub const fn new(config: &Config, hash_seed: u64) -> Self {
        Self {
            options: TreeOptions {
                extended_types: config.core.extended_types,
                hash_seed,
            },
            accepts_holes: config.storage.accepts_log_holes,
            membership: None,
            observer: PhantomData,
        }
    }
}

impl<O: RecoveryObserver> WorkerHost for ServerStorageHost<O> {
    type Restorer = TreeRestorer<O>;
    type State = (RecoveredState, O);
    type Error = DataError;

    fn new_restorer(&self) -> TreeRestorer<O> {
        TreeRestorer::new(self.options, self.accepts_holes)
    }

    fn finish_restore(&self, restorer: TreeRestorer<O>) -> Result<Self::State, DataError> {
        restorer.finish()
    }

    fn store_snapshot_membership(&mut self, (state, _): &Self::State) -> Result<(), DataError> {
        match (&mut self.membership, state.tree.config()) {
            (Some(files), Some(config)) => Ok(files.save_as_proposed(&config)?),
            _ => Ok(()),
        }
    }

    fn store_membership(
        &mut self,
        active_config: &EnsembleConfig,
        proposed: Option<&EnsembleConfig>,
    ) -> Result<(), DataError> {
        let files = self.membership.as_mut();
        let files = files.expect("the membership changes only if there are files for it");
        Ok(files.save(active_config, proposed)?)
    }
}
