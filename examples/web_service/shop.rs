//! The work of the service: payments, their receipts, and a report.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use zk_client::Client;
use zk_recipes::config::ConfigOptions;
use zk_recipes::cron::CronRun;
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::lock::MutexGuard;
use zk_recipes::{Config, FencingToken, Job, JobError, JobQueue, Mutex, escape_name};

use crate::database::{Database, PaymentId};
use crate::settings::{SETTINGS_PATH, Settings, check_settings};

const ORDER_LOCKS_PATH: &str = "/examples/web_service/orders";
const RECEIPTS_PATH: &str = "/examples/web_service/receipts";

/// The state that all requests and jobs of an instance share.
pub(crate) struct Shop {
    zk: Client,
    database: Database,
    pub(crate) settings: Config<Settings>,
    pub(crate) receipts: JobQueue<Receipt>,
}

/// The job that sends a receipt.
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    id: PaymentId,
    /// The token of the request that has added the job. A request that is retried after a 503 adds
    /// another job, but only one request stores the payment.
    token: FencingToken,
}

pub(crate) enum PaymentResult {
    Stored,
    AboveLimit,
    /// The id belongs to a payment of another amount.
    IdInUse,
}

impl Shop {
    /// This does not wait for ZooKeeper, so the service also starts during an outage.
    pub(crate) fn new(zk: &Client, database: Database) -> Self {
        let settings_options = ConfigOptions::default().check(check_settings);
        let receipt_options = JobQueueOptions::default().timeout(Duration::from_secs(60));
        Self {
            zk: zk.clone(),
            database,
            settings: Config::with_options(zk, SETTINGS_PATH, settings_options),
            receipts: JobQueue::with_options(zk, RECEIPTS_PATH, receipt_options),
        }
    }

    /// Locks an order and raises its fence. Returns the guard and the sum of the payments.
    async fn lock_order(&self, order: &str) -> Result<(MutexGuard, u32)> {
        let path = format!("{ORDER_LOCKS_PATH}/{}", escape_name(order));
        let guard = Mutex::new(&self.zk, path).lock().await?;
        let paid_cents = self.database.raise_fence(order, guard.token()).await?;
        Ok((guard, paid_cents))
    }

    /// Stores a payment once, however often it is requested. The future may be dropped at any time.
    pub(crate) async fn pay(&self, id: PaymentId, cents: u32) -> Result<PaymentResult> {
        let settings = self
            .settings
            .current()
            .context("there are no settings yet")?;
        let (guard, paid_cents) = self.lock_order(&id.order).await?;
        match self.database.read_payment(&id).await? {
            Some(stored_cents) if stored_cents == cents => return Ok(PaymentResult::Stored),
            Some(_) => return Ok(PaymentResult::IdInUse),
            None => {}
        }
        let sum = paid_cents.checked_add(cents);
        let Some(sum) = sum.filter(|sum| *sum <= settings.max_order_cents) else {
            return Ok(PaymentResult::AboveLimit);
        };

        // No transaction covers both the queue and the database. The job comes first, so a crash
        // in between leaves a job without a payment, and never a payment without a receipt.
        let token = guard.token();
        let receipt = Receipt { id, token };
        self.receipts.put(&receipt).await?;
        self.database
            .write_payment(receipt.id, cents, sum, token)
            .await?;
        Ok(PaymentResult::Stored)
    }

    pub(crate) async fn send_receipt(self: Arc<Self>, job: Job<Receipt>) -> Result<(), JobError> {
        let Receipt { id, token } = job.args();
        // From here on, the request that has added this job can no longer store its payment.
        drop(self.lock_order(&id.order).await?);
        if let Some(cents) = self.database.read_unsent_receipt(id, *token).await? {
            // After a crash, this can run again. Give a mail service the id as idempotency key.
            println!(
                "has sent a receipt for {}/{}: {cents} cents",
                id.order, id.payment
            );
            self.database.record_receipt(id).await?;
        }
        Ok(())
    }

    pub(crate) async fn write_report(self: Arc<Self>, run: CronRun) -> Result<(), JobError> {
        let time = run.scheduled_at().duration_since(UNIX_EPOCH)?.as_secs();
        let cents = self.database.write_report(time.try_into()?).await?;
        println!(
            "reports {cents} cents for {time}, in attempt {}",
            run.attempt()
        );
        Ok(())
    }
}
