//! Storage outside ZooKeeper. It rejects the writes of former lock holders.
//!
//! Each statement is a transaction of its own. The same steps are right for PostgreSQL.

use std::time::Duration;

use rusqlite::{Connection, Result};
use zk_recipes::FencingToken;

/// How long a statement waits for the statement of another process.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// A database with the number of sold tickets. Its fence is the token of the newest lock holder.
pub(crate) struct FencedStorage(Connection);

impl FencedStorage {
    pub(crate) fn open(file: &str) -> Result<Self> {
        let database = Connection::open(file)?;
        database.busy_timeout(BUSY_TIMEOUT)?;
        database.execute_batch(
            "CREATE TABLE IF NOT EXISTS tickets (id INT PRIMARY KEY, sold INT, fence BIGINT);
             INSERT INTO tickets VALUES (1, 0, 0) ON CONFLICT DO NOTHING;",
        )?;
        Ok(Self(database))
    }

    /// Shuts out all earlier holders. Call this before the first read. Otherwise an earlier holder
    /// can write between that read and the next write. Returns `false` if a later holder has raised
    /// the fence.
    pub(crate) fn raise_fence(&self, token: FencingToken) -> Result<bool> {
        let update = "UPDATE tickets SET fence = ?1 WHERE id = 1 AND fence <= ?1";
        Ok(self.0.execute(update, [token.get()])? == 1)
    }

    pub(crate) fn read_sold(&self) -> Result<u32> {
        let select = "SELECT sold FROM tickets WHERE id = 1";
        self.0.query_row(select, [], |row| row.get(0))
    }

    /// Returns `false` and changes nothing if a later holder has raised the fence.
    pub(crate) fn write_sold(&self, sold: u32, token: FencingToken) -> Result<bool> {
        let update = "UPDATE tickets SET sold = ?1 WHERE id = 1 AND fence = ?2";
        Ok(self.0.execute(update, (sold, token.get()))? == 1)
    }
}
