//! A walk that continues after a znode whose ACL refuses the command. The command names each such
//! znode, handles the others, and then fails.

use zk_client::ops::Walk;
use zk_client::{ErrorKind, Handle};

use crate::error::{CliError, Result};
use crate::output::Printer;

/// Like [`Handle::walk_with`]. A znode that may not be read has the error as its content, and no
/// children. Errors of the connection remain errors of the walk.
pub(crate) fn walk_past_refusals<T, F>(
    zk: &Handle,
    top: &str,
    read: impl Fn(&Handle, &str) -> F + Send + Sync + 'static,
) -> Walk<Result<T>>
where
    F: Future<Output = Result<(T, Vec<String>)>> + Send + 'static,
{
    zk.walk_with(top, move |zk, path| {
        let reading = read(zk, path);
        async move {
            match reading.await {
                Ok((content, children)) => Ok((Ok(content), children)),
                Err(CliError::Client(error)) if error.kind() != ErrorKind::NoAuth => Err(error),
                Err(refusal) => Ok((Err(refusal), Vec::new())),
            }
        }
    })
}

/// Counts the znodes that a command could not handle.
pub(crate) struct SkippedNodes {
    out: Printer,
    count: usize,
}

impl SkippedNodes {
    pub(crate) const fn new(out: Printer) -> Self {
        Self { out, count: 0 }
    }

    /// Returns the result for a znode, or prints its error. An error at the top ends the command.
    pub(crate) fn check<T>(&mut self, depth: usize, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if depth > 0 => {
                error.report(self.out.is_json());
                self.count += 1;
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Fails if a znode was skipped.
    pub(crate) fn finish(self) -> Result {
        match self.count {
            0 => Ok(()),
            count => Err(CliError::InvalidData(format!(
                "the result is incomplete: the errors above name {count} of the znodes"
            ))),
        }
    }
}
