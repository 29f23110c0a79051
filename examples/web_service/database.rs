//! The database that all instances share. Each order has a fence: the token of its newest holder.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use rusqlite::{Connection, OptionalExtension, TransactionBehavior};
use serde::{Deserialize, Serialize};
use zk_recipes::FencingToken;

/// How long a statement waits for the statement of another process.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, paid_cents INT, fence BIGINT);
    CREATE TABLE IF NOT EXISTS payments (
        order_id TEXT, id TEXT, cents INT, token BIGINT, has_receipt BOOL,
        PRIMARY KEY (order_id, id));
    CREATE TABLE IF NOT EXISTS reports (scheduled_at BIGINT PRIMARY KEY, paid_cents BIGINT);";

/// The caller chooses the id of a payment, so it can retry a request that had no answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PaymentId {
    pub(crate) order: String,
    pub(crate) payment: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Database(Arc<Mutex<Connection>>);

impl Database {
    pub(crate) fn open(file: &str) -> Result<Self> {
        let connection = Connection::open(file)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.execute_batch(TABLES)?;
        Ok(Self(Arc::new(Mutex::new(connection))))
    }

    /// Runs statements on a thread that may block. They continue if the future is dropped, which
    /// is one reason for the fence.
    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let connection = Arc::clone(&self.0);
        let work = move || work(&mut connection.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::spawn_blocking(work).await?
    }

    /// Shuts out all earlier holders of the order's lock, and returns the sum of its payments.
    pub(crate) async fn raise_fence(&self, order: &str, token: FencingToken) -> Result<u32> {
        let upsert = "INSERT INTO orders VALUES (?1, 0, ?2)
                      ON CONFLICT DO UPDATE SET fence = ?2 WHERE fence <= ?2";
        let select = "SELECT paid_cents FROM orders WHERE id = ?1";
        let order = order.to_owned();
        self.call(move |database| {
            let changed = database.execute(upsert, (&order, token.get()))?;
            ensure!(changed == 1, "a later holder has raised the fence");
            Ok(database.query_row(select, [&order], |row| row.get(0))?)
        })
        .await
    }

    /// Returns the cents of a payment, if it exists.
    pub(crate) async fn read_payment(&self, id: &PaymentId) -> Result<Option<u32>> {
        let select = "SELECT cents FROM payments WHERE order_id = ?1 AND id = ?2";
        let key = [id.order.clone(), id.payment.clone()];
        self.call(|database| {
            Ok(database
                .query_row(select, key, |row| row.get(0))
                .optional()?)
        })
        .await
    }

    /// Stores a payment and the new sum of its order, unless a later holder has raised the fence.
    pub(crate) async fn write_payment(
        &self,
        id: PaymentId,
        cents: u32,
        paid_cents: u32,
        token: FencingToken,
    ) -> Result<()> {
        let update = "UPDATE orders SET paid_cents = ?2 WHERE id = ?1 AND fence = ?3";
        let insert = "INSERT INTO payments VALUES (?1, ?2, ?3, ?4, FALSE)";
        self.call(move |database| {
            let txn = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
            let changed = txn.execute(update, (&id.order, paid_cents, token.get()))?;
            ensure!(changed == 1, "a later holder has raised the fence");
            txn.execute(insert, (&id.order, &id.payment, cents, token.get()))?;
            Ok(txn.commit()?)
        })
        .await
    }

    /// Returns the cents of a payment without a receipt, if the holder with this token stored it.
    pub(crate) async fn read_unsent_receipt(
        &self,
        id: &PaymentId,
        token: FencingToken,
    ) -> Result<Option<u32>> {
        let select = "SELECT cents FROM payments
                      WHERE order_id = ?1 AND id = ?2 AND token = ?3 AND NOT has_receipt";
        let key = (id.order.clone(), id.payment.clone(), token.get());
        self.call(|database| {
            Ok(database
                .query_row(select, key, |row| row.get(0))
                .optional()?)
        })
        .await
    }

    /// Idempotent.
    pub(crate) async fn record_receipt(&self, id: &PaymentId) -> Result<()> {
        let update = "UPDATE payments SET has_receipt = TRUE WHERE order_id = ?1 AND id = ?2";
        let key = [id.order.clone(), id.payment.clone()];
        self.call(|database| Ok(database.execute(update, key).map(drop)?))
            .await
    }

    /// Idempotent: the first report for a time stays. Returns the sum in that report.
    pub(crate) async fn write_report(&self, scheduled_at: i64) -> Result<i64> {
        let insert = "INSERT OR IGNORE INTO reports
                      SELECT ?1, COALESCE(SUM(paid_cents), 0) FROM orders";
        let select = "SELECT paid_cents FROM reports WHERE scheduled_at = ?1";
        self.call(move |database| {
            database.execute(insert, [scheduled_at])?;
            Ok(database.query_row(select, [scheduled_at], |row| row.get(0))?)
        })
        .await
    }
}
