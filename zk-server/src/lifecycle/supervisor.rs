//! The task that owns a server. It runs one [`ServerInstance`], and replaces it for each
//! [restore](crate::lifecycle::restore). The admin server runs throughout, so that it can report
//! the result.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, info};

use crate::admin::AdminServer;
use crate::config::Config;
use crate::context::ServerContext;
use crate::error::ServerError;
use crate::lifecycle::instance::{InstanceEnd, InstanceEnvironment, ServerInstance};
use crate::lifecycle::restore::{RestoreRequest, write_backup};
use crate::stats::to_millis;

/// The parts of a server that outlive its instances.
pub(crate) struct Supervisor {
    pub(crate) environment: InstanceEnvironment,
    pub(crate) admin: AdminServer,
    pub(crate) restores: mpsc::Receiver<RestoreRequest>,
    /// The context of the latest instance.
    pub(crate) current: watch::Sender<Weak<ServerContext>>,
}

impl Supervisor {
    /// Spawns the task outside any async function. Otherwise every crate that awaits that function
    /// would compile the task again.
    pub(crate) fn spawn(mut self, first: ServerInstance) -> JoinHandle<Result<(), ServerError>> {
        tokio::spawn(async move {
            let security = Arc::clone(&self.environment.security);
            let _reloading = AbortOnDropHandle::new(tokio::spawn(security.reload_forever()));
            let result = self.run_instances(first).await;
            self.admin.tasks.shutdown().await;
            match &result {
                Ok(()) => info!("stopped"),
                Err(error) => error!(%error, "stopped"),
            }
            result
        })
    }

    async fn run_instances(&mut self, mut instance: ServerInstance) -> Result<(), ServerError> {
        while let InstanceEnd::Restore(request, config) = instance.run(&mut self.restores).await? {
            instance = self.restore(*request, *config).await?;
        }
        Ok(())
    }

    /// Writes the backup and starts the next instance. After a failed write, the start finds the
    /// old data, completes the restore, or fails.
    async fn restore(
        &self,
        request: RestoreRequest,
        config: Config,
    ) -> Result<ServerInstance, ServerError> {
        let RestoreRequest {
            backup,
            ticket,
            start_delay,
            reply,
        } = request;
        let clock = self.environment.clock;
        let (start, file_system) = (clock.elapsed(), Arc::clone(&self.environment.file_system));
        let written = spawn_blocking(move || {
            let written = write_backup(backup, ticket, start_delay, &config, file_system);
            (written, config)
        });
        let (written, mut config) = written
            .await
            .map_err(|_| ServerError::UnexpectedExit("the restore"))?;
        match &written {
            Ok(_) => info!(history = %ticket.id, "restored the uploaded snapshot"),
            Err(error) => error!(%error, "cannot write the uploaded snapshot"),
        }
        // If the operator has moved the files away, a failed write must not lead to an empty tree.
        config.storage.trusts_empty_database &= written.is_ok();
        let instance = ServerInstance::start(config, &self.environment, None).await?;
        let stats = &instance.server.stats;
        stats.restore_time.add(to_millis(clock.elapsed() - start));
        stats.restore_errors.store(written.is_err().into(), Relaxed);
        self.admin
            .route_to(&instance.server, instance.console_routes());
        self.current.send_replace(Arc::downgrade(&instance.server));
        // If the client has disconnected, the log has the result.
        _ = reply.send(written);
        Ok(instance)
    }
}
