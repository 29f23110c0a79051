//! Completes verbs and paths.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clap::CommandFactory;
use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use tokio::runtime;
use zk_client::Handle;
use zk_proto::path::{join, parent_of};

use super::args::ShellLine;
use super::words;

/// How long a key press waits for the server.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);

/// The tree in which paths are completed. It is the tree of the session, if there is one.
#[derive(Debug, Clone, Default)]
pub(super) struct CompletionHandle(Arc<Mutex<Option<Handle>>>);

impl CompletionHandle {
    pub(super) fn set(&self, zk: Option<Handle>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = zk;
    }

    fn get(&self) -> Option<Handle> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Answers the requests of the line editor.
pub(super) struct ShellCompleter {
    completion_handle: CompletionHandle,
    runtime: runtime::Handle,
    verbs: Vec<String>,
}

impl ShellCompleter {
    pub(super) fn new(completion_handle: CompletionHandle, runtime: runtime::Handle) -> Self {
        Self {
            completion_handle,
            runtime,
            verbs: verb_names(),
        }
    }

    /// Returns the children whose paths begin with `typed`. The result is empty if the server is
    /// slow or rejects the request.
    fn complete_path(&self, typed: &str) -> Vec<String> {
        let Some(zk) = self.completion_handle.get() else {
            return Vec::new();
        };
        let top = parent_of(typed);
        let children = self.runtime.block_on(async {
            tokio::time::timeout(COMPLETION_TIMEOUT, zk.children(top).into_future()).await
        });
        let Ok(Ok(children)) = children else {
            return Vec::new();
        };
        let paths = children.names.iter().map(|name| join(top, name));
        let mut paths: Vec<String> = paths.filter(|path| path.starts_with(typed)).collect();
        paths.sort_unstable();
        // The editor inserts the common start of the paths, so all of them need the same quote.
        match paths.iter().any(|path| words::needs_quotes(path)) {
            true => paths.iter().map(|path| words::quote(path)).collect(),
            false => paths,
        }
    }
}

fn verb_names() -> Vec<String> {
    let command = ShellLine::command();
    let names = command
        .get_subcommands()
        .map(|verb| verb.get_name().to_owned());
    names.chain(["help".to_owned()]).collect()
}

impl Completer for ShellCompleter {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _context: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let Some((start, word)) = words::last_word(line.get(..position).unwrap_or(line)) else {
            return Ok((position, Vec::new()));
        };
        let candidates = if word.starts_with('/') {
            self.complete_path(&word)
        } else if line
            .get(..start)
            .is_some_and(|before| before.trim().is_empty())
        {
            let verbs = self.verbs.iter().filter(|verb| verb.starts_with(&word));
            verbs.map(|verb| format!("{verb} ")).collect()
        } else {
            Vec::new()
        };
        Ok((start, candidates))
    }
}

impl Hinter for ShellCompleter {
    type Hint = String;
}

impl Highlighter for ShellCompleter {}
impl Validator for ShellCompleter {}
impl rustyline::Helper for ShellCompleter {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_verbs_of_zkcli_are_completed() {
        let verbs = verb_names();
        let zkcli_verbs = "addWatch addauth close config connect create delete deleteall delquota \
            get getAcl getAllChildrenNumber getEphemerals history listquota ls printwatches quit \
            reconfig redo removewatches set setAcl setquota stat sync version whoami";
        for verb in zkcli_verbs.split(' ') {
            assert!(verbs.iter().any(|known| known == verb), "{verb}");
        }
    }
}
