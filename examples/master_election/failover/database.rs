//! The agent's connection to its database. The databases of this example are simulated, so files
//! take the place of SQL statements.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::time::Instant;
use zk_recipes::FencingToken;

/// One database server.
#[derive(Debug, Clone)]
pub(crate) struct DatabaseServer {
    pub(crate) name: String,
    directory: PathBuf,
}

/// The permission to take writes. The database stops them by itself at the deadline, because its
/// agent may have crashed or lost its network.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WritePermission {
    pub(crate) token: FencingToken,
    pub(crate) deadline: SystemTime,
}

impl DatabaseServer {
    pub(crate) fn new(directory: impl Into<PathBuf>, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            directory: directory.into(),
        }
    }

    /// Returns the number of rows that the database has.
    pub(crate) fn read_position(&self) -> anyhow::Result<u64> {
        read_json(&self.file("position"))
    }

    pub(crate) fn write_position(&self, rows: u64) -> anyhow::Result<()> {
        self.replace_file("position", &rows)
    }

    /// Lets the database take writes until `deadline`.
    #[expect(clippy::disallowed_methods, reason = "a lease ends by the clock")]
    pub(crate) fn promote(&self, token: FencingToken, deadline: Instant) -> anyhow::Result<()> {
        let deadline = SystemTime::now() + (deadline - Instant::now());
        self.replace_file("promotion", &Some(WritePermission { token, deadline }))
    }

    /// Stops the writes at once.
    pub(crate) fn demote(&self) -> anyhow::Result<()> {
        self.replace_file("promotion", &None::<WritePermission>)
    }

    /// Returns `None` if the database takes no writes.
    #[expect(clippy::disallowed_methods, reason = "a lease ends by the clock")]
    pub(crate) fn read_promotion(&self) -> anyhow::Result<Option<WritePermission>> {
        let promotion: Option<WritePermission> = read_json(&self.file("promotion"))?;
        Ok(promotion.filter(|promotion| SystemTime::now() < promotion.deadline))
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.directory.join(&self.name).with_extension(extension)
    }

    /// A reader never sees half of the file.
    fn replace_file(&self, extension: &str, value: &impl Serialize) -> anyhow::Result<()> {
        let mut file = NamedTempFile::new_in(&self.directory)?;
        file.write_all(&serde_json::to_vec(value)?)?;
        file.persist(self.file(extension))
            .map_err(io::Error::from)?;
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "the files are the database")]
fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}
