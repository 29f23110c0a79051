//! Reads the lines of a terminal with an editor, or those of a script, in a thread of its own.
#![expect(
    clippy::disallowed_methods,
    reason = "starts a thread, reads the environment"
)]

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::mpsc as blocking;

use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{CompletionType, Config, ExternalPrinter};
use tokio::sync::mpsc;

use super::complete::{CompletionHandle, ShellCompleter};
use crate::error::{CliError, Result};

/// The number of lines in the history file.
const HISTORY_FILE_LINES_MAX: usize = 1000;

/// The input from the terminal.
pub(super) enum EditorInput {
    Line(String),
    /// This line of a script cannot be decoded.
    Undecodable(u32),
    /// The user cancelled the line with ^C.
    Cancelled,
    EndOfInput,
    Failed(CliError),
}

/// The shell's connection to the thread of the line editor.
pub(super) struct LineEditor {
    prompts: blocking::Sender<String>,
    lines: mpsc::Receiver<EditorInput>,
    printer: Option<Box<dyn ExternalPrinter + Send>>,
}

type Rustyline = rustyline::Editor<ShellCompleter, DefaultHistory>;

impl LineEditor {
    /// Starts the thread of the line editor.
    pub(super) fn start(completion_handle: CompletionHandle) -> Result<Self> {
        let (prompts, asked) = blocking::channel();
        let (typed, lines) = mpsc::channel(1);
        let mut editor = Self {
            prompts,
            lines,
            printer: None,
        };
        if !io::stdin().is_terminal() {
            std::thread::spawn(move || read_script(&asked, &typed));
            return Ok(editor);
        }

        let config = Config::builder()
            .completion_type(CompletionType::List)
            .max_history_size(HISTORY_FILE_LINES_MAX)
            .and_then(|builder| builder.history_ignore_dups(true))
            .map_err(terminal_error)?
            .build();
        let mut rustyline = Rustyline::with_config(config).map_err(terminal_error)?;
        rustyline.set_helper(Some(ShellCompleter::new(
            completion_handle,
            tokio::runtime::Handle::current(),
        )));
        let printer = rustyline.create_external_printer();
        editor.printer = Some(Box::new(printer.map_err(terminal_error)?));
        let history = history_file();
        std::thread::spawn(move || run_editor_loop(rustyline, history.as_ref(), &asked, &typed));
        Ok(editor)
    }

    /// Whether the input comes from a person at a terminal.
    pub(super) fn is_interactive(&self) -> bool {
        self.printer.is_some()
    }

    /// Requests the next line.
    pub(super) fn prompt(&self, prompt: String) {
        // If the thread has ended, its last message has already reported that.
        let _ = self.prompts.send(prompt);
    }

    /// Waits for the next line. Cancel-safe.
    pub(super) async fn read_line(&mut self) -> EditorInput {
        self.lines.recv().await.unwrap_or(EditorInput::EndOfInput)
    }

    /// Prints text above the line that the user is typing.
    pub(super) fn print(&mut self, text: &[u8]) -> Result {
        match &mut self.printer {
            Some(printer) => {
                let text = String::from_utf8_lossy(text).into_owned();
                printer.print(text).map_err(terminal_error)
            }
            None => Ok(io::stdout().lock().write_all(text)?),
        }
    }
}

fn read_script(prompts: &blocking::Receiver<String>, lines: &mpsc::Sender<EditorInput>) {
    let mut script = zk_text::lines(io::stdin());
    for _prompt in prompts {
        let input = match script.next() {
            Some(Ok(line)) if line.is_valid || is_comment(&line.text) => {
                EditorInput::Line(line.text)
            }
            Some(Ok(line)) => EditorInput::Undecodable(line.number),
            Some(Err(error)) => EditorInput::Failed(error.into()),
            None => EditorInput::EndOfInput,
        };
        if lines.blocking_send(input).is_err() {
            return;
        }
    }
}

pub(super) fn is_comment(line: &str) -> bool {
    line.trim_ascii_start().starts_with('#')
}

fn run_editor_loop(
    mut rustyline: Rustyline,
    history: Option<&PathBuf>,
    prompts: &blocking::Receiver<String>,
    lines: &mpsc::Sender<EditorInput>,
) {
    if let Some(path) = history
        && let Err(error) = rustyline.load_history(path)
        && !is_file_missing(&error)
    {
        eprintln!("zk: {}: {error}", path.display());
    }
    for prompt in prompts {
        let typed = match rustyline.readline(&prompt) {
            Ok(line) => {
                if let Err(error) = add_to_history(&mut rustyline, history, &line) {
                    eprintln!("zk: the history is not kept: {error}");
                }
                EditorInput::Line(line)
            }
            Err(ReadlineError::Interrupted) => EditorInput::Cancelled,
            Err(ReadlineError::Eof) => EditorInput::EndOfInput,
            Err(error) => EditorInput::Failed(terminal_error(error)),
        };
        if lines.blocking_send(typed).is_err() {
            return;
        }
    }
}

/// Adds the input to the history, line by line. Lines with secrets are left out.
fn add_to_history(
    rustyline: &mut Rustyline,
    history: Option<&PathBuf>,
    typed: &str,
) -> rustyline::Result<()> {
    let secret = |line: &&str| line.trim_start().starts_with("addauth");
    for line in typed.lines().filter(|line| !secret(line)) {
        rustyline.add_history_entry(line)?;
    }
    match history {
        Some(path) => rustyline.append_history(path),
        None => Ok(()),
    }
}

fn is_file_missing(error: &ReadlineError) -> bool {
    matches!(error, ReadlineError::Io(error) if error.kind() == io::ErrorKind::NotFound)
}

/// `ZK_HISTORY`, or `.zk_history` in the home directory.
fn history_file() -> Option<PathBuf> {
    match std::env::var_os("ZK_HISTORY") {
        Some(path) => Some(PathBuf::from(path)).filter(|path| !path.as_os_str().is_empty()),
        None => std::env::home_dir().map(|home| home.join(".zk_history")),
    }
}

fn terminal_error(error: ReadlineError) -> CliError {
    CliError::Other(anyhow::Error::from(error).context("the terminal"))
}
