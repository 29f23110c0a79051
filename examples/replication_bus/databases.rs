//! The databases. A shop writes to the source, and the bus copies its rows to the target.

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, Result, TransactionBehavior};

/// The tables that the bus copies.
pub(crate) const TABLES: [&str; 2] = ["orders", "payments"];

/// The number and the amount of an order or a payment.
type Row = (i64, i64);

/// The maximum number of rows that a core copies in one transaction.
const BATCH_ROWS_MAX: i64 = 100;

/// SQLite treats this limit as no limit.
const NO_ROW_LIMIT: i64 = -1;

pub(crate) struct Databases {
    source: Connection,
    target: Connection,
}

impl Databases {
    /// Creates the tables.
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        let databases = Self::open(directory)?;
        databases.source.execute_batch(
            "CREATE TABLE orders (id INTEGER PRIMARY KEY, amount INTEGER);
             CREATE TABLE payments (id INTEGER PRIMARY KEY, amount INTEGER);",
        )?;
        // The target tables have no primary key. So if a row were copied twice, it would appear
        // twice.
        databases.target.execute_batch(
            "CREATE TABLE orders (id INTEGER, amount INTEGER);
             CREATE TABLE payments (id INTEGER, amount INTEGER);
             CREATE TABLE positions (name TEXT PRIMARY KEY, position INTEGER);
             INSERT INTO positions VALUES ('orders', 0), ('payments', 0);",
        )?;
        Ok(databases)
    }

    pub(crate) fn open(directory: &Path) -> Result<Self> {
        Ok(Self {
            source: open_database(&directory.join("source.db"))?,
            target: open_database(&directory.join("target.db"))?,
        })
    }

    /// Adds an order and its payment to the source.
    pub(crate) fn insert_sale(&self, amount: i64) -> Result<()> {
        for table in TABLES {
            let insert = format!("INSERT INTO {table} (amount) VALUES (?1)");
            self.source.execute(&insert, [amount])?;
        }
        Ok(())
    }

    /// Copies the next rows of a table. Returns the number of the last copied row.
    ///
    /// One transaction contains the rows and the position. So each row is copied once, even if the
    /// process is killed or another core still copies the same table.
    pub(crate) fn copy_next_rows(&mut self, table: &str) -> Result<i64> {
        let behavior = TransactionBehavior::Immediate;
        let txn = self.target.transaction_with_behavior(behavior)?;
        let position = read_last_copied_row(&txn, table)?;
        let rows = read_rows(&self.source, table, position, BATCH_ROWS_MAX)?;
        let Some((last, _)) = rows.last() else {
            return Ok(position);
        };
        for row in &rows {
            txn.execute(&format!("INSERT INTO {table} VALUES (?1, ?2)"), *row)?;
        }
        txn.execute(
            "UPDATE positions SET position = ?1 WHERE name = ?2",
            (last, table),
        )?;
        txn.commit()?;
        Ok(*last)
    }

    /// Returns the number of the last copied row.
    pub(crate) fn last_copied_row(&self, table: &str) -> Result<i64> {
        read_last_copied_row(&self.target, table)
    }

    /// Returns all rows of the source.
    pub(crate) fn source_rows(&self, table: &str) -> Result<Vec<Row>> {
        read_rows(&self.source, table, 0, NO_ROW_LIMIT)
    }

    /// Returns all rows of the target.
    pub(crate) fn target_rows(&self, table: &str) -> Result<Vec<Row>> {
        read_rows(&self.target, table, 0, NO_ROW_LIMIT)
    }
}

fn open_database(file: &Path) -> Result<Connection> {
    let database = Connection::open(file)?;
    // On a busy machine, another process can hold the lock longer than the default of 5 s.
    database.busy_timeout(Duration::from_secs(60))?;
    Ok(database)
}

fn read_last_copied_row(target: &Connection, table: &str) -> Result<i64> {
    let select = "SELECT position FROM positions WHERE name = ?1";
    target.query_row(select, [table], |row| row.get(0))
}

/// Returns the rows after a position, in order.
fn read_rows(database: &Connection, table: &str, position: i64, max_rows: i64) -> Result<Vec<Row>> {
    let select = format!("SELECT * FROM {table} WHERE id > ?1 ORDER BY id LIMIT ?2");
    let mut select = database.prepare(&select)?;
    let rows = select.query_map([position, max_rows], |row| row.try_into())?;
    rows.collect()
}
