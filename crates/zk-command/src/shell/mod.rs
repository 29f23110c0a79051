//! The interactive shell.
//!
//! ```text
//! editor's thread ◄── prompt ── loop ── verbs ──► standard output
//!                 ─── line ──►  loop ◄── events of watches
//! ```
//!
//! The line editor blocks, so it runs in its own thread. It sends one line at a time. When the line
//! has been executed, the loop sends the next prompt.

pub(crate) mod args;
mod complete;
mod editor;
mod words;

use std::io::Write;

use clap::Parser;
use tokio::sync::mpsc;
use zk_client::{State, WatchItem};

use crate::error::{Result, usage_error};
use crate::options::GlobalOptions;
use crate::output::{EventOutput, MessageOutput, Printer, TextOrJson};
use crate::parse::normalize_zkcli_options;
use crate::runtime::{run_reporting_outages, run_until_ctrl_c};
use crate::session::{self, CliSession};
use crate::verbs::{self, Verb};
use args::{OnOff, ShellLine, ShellLineVerb, ShellVerb};
use complete::CompletionHandle;
use editor::{EditorInput, LineEditor};

/// The number of lines that `history` prints.
const PRINTED_HISTORY_LINES: usize = 11;

/// The state of the shell between two lines.
struct Shell {
    options: GlobalOptions,
    out: Printer,
    session: Option<CliSession>,
    events: mpsc::Sender<WatchItem>,
    prints_watches: bool,
    history: Vec<String>,
    /// The tree in which paths are completed.
    completion_handle: CompletionHandle,
}

/// The next action of the shell after a line.
enum ShellControlFlow {
    Continue,
    Quit,
}

/// Reads and runs lines until the end of the input. Returns the exit code of the last line.
pub(crate) async fn run(options: &GlobalOptions) -> Result<u8> {
    let (events, mut watched) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let mut shell = Shell {
        options: options.clone(),
        out: Printer::new(options.json),
        session: None,
        events,
        prints_watches: true,
        history: Vec::new(),
        completion_handle: CompletionHandle::default(),
    };
    let mut editor = LineEditor::start(shell.completion_handle.clone())?;
    let mut code = 0;
    if editor.is_interactive() {
        eprintln!(
            "Connecting to {}; `help` lists the commands",
            options.server
        );
    }
    if let Err(error) = shell.connect().await {
        code = error.exit_code();
        error.report(options.json);
    }
    'lines: loop {
        editor.prompt(shell.prompt());
        let typed = loop {
            tokio::select! {
                typed = editor.read_line() => break typed,
                Some(event) = watched.recv() => {
                    shell.print_event(&mut editor, event)?;
                }
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted?;
                    break EditorInput::EndOfInput;
                }
            }
        };
        let line = match typed {
            EditorInput::Line(line) => line,
            EditorInput::Cancelled => continue,
            EditorInput::Failed(error) => return Err(error),
            EditorInput::EndOfInput => break,
        };
        // Pasted lines arrive together.
        for line in line.lines() {
            match shell.run_line(line.trim()).await {
                Ok(ShellControlFlow::Continue) => code = 0,
                Ok(ShellControlFlow::Quit) => break 'lines,
                Err(error) => {
                    code = error.exit_code();
                    error.report(options.json);
                }
            }
        }
    }
    shell.close().await;
    // The channel ends when the last watch ends.
    shell.events = mpsc::channel(1).0;
    while let Some(event) = watched.recv().await {
        shell.print_event(&mut editor, event)?;
    }
    Ok(code)
}

impl Shell {
    /// The prompt of zkCli, such as `[zk: localhost:2181(CONNECTED) 0] `.
    fn prompt(&self) -> String {
        let state = match self
            .session
            .as_ref()
            .map(|session| session.chroot_handle().state())
        {
            None | Some(State::Closed) => "CLOSED",
            Some(State::ConnectedReadOnly) => "CONNECTEDREADONLY",
            Some(State::Connected) => "CONNECTED",
            Some(_) => "CONNECTING",
        };
        let (server, count) = (&self.options.server, self.history.len());
        format!("[zk: {server}({state}) {count}] ")
    }

    fn print_event(&self, editor: &mut LineEditor, event: WatchItem) -> Result {
        if !self.prints_watches {
            return Ok(());
        }
        let mut text = Vec::new();
        if !self.out.is_json() {
            write!(text, "\nWATCHER::\n\n")?;
        }
        match event {
            Ok(event) => self.out.write(&EventOutput::new(&event), &mut text)?,
            Err(end) => {
                let message = end.to_string();
                self.out.write(&MessageOutput { message }, &mut text)?;
            }
        }
        editor.print(&text)
    }

    async fn connect(&mut self) -> Result {
        self.close().await;
        let opening = CliSession::open(&self.options, self.events.clone());
        let session = run_until_ctrl_c(opening).await?;
        self.completion_handle
            .set(Some((**session.chroot_handle()).clone()));
        self.session = Some(session);
        Ok(())
    }

    async fn close(&mut self) {
        self.completion_handle.set(None);
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }

    async fn run_line(&mut self, line: &str) -> Result<ShellControlFlow> {
        if line.is_empty() {
            return Ok(ShellControlFlow::Continue);
        }
        let mut line = line.to_owned();
        let mut verb = parse_line(&line)?;
        if let Some(ShellLineVerb::Shell(ShellVerb::Redo { number })) = verb {
            line = self.history_line(number)?;
            verb = parse_line(&line)?;
        }
        self.history.push(line);
        match verb {
            None => Ok(ShellControlFlow::Continue),
            Some(ShellLineVerb::Verb(verb)) => self
                .run_verb(verb)
                .await
                .map(|()| ShellControlFlow::Continue),
            Some(ShellLineVerb::Shell(verb)) => self.run_shell_verb(verb).await,
        }
    }

    fn history_line(&self, number: usize) -> Result<String> {
        match self.history.get(number) {
            Some(line) => Ok(line.clone()),
            None => usage_error(format!(
                "the history has no line {number}; history prints the numbers"
            )),
        }
    }

    async fn run_verb(&mut self, verb: Verb) -> Result {
        if matches!(verb, Verb::Version) {
            return verbs::print_version(self.out);
        }
        let Some(session) = &mut self.session else {
            return usage_error("Not connected: use connect");
        };
        run_reporting_outages(
            session.report_outages(),
            verbs::run(verb, session, self.out),
        )
        .await
    }

    async fn run_shell_verb(&mut self, verb: ShellVerb) -> Result<ShellControlFlow> {
        match verb {
            ShellVerb::Close => self.close().await,
            ShellVerb::Connect { servers } => {
                if let Some(servers) = servers {
                    self.options.server = servers;
                }
                self.connect().await?;
            }
            ShellVerb::History => {
                let first = self.history.len().saturating_sub(PRINTED_HISTORY_LINES);
                for (number, line) in self.history.iter().enumerate().skip(first) {
                    self.out.print(&TextOrJson {
                        text: format!("{number} - {line}"),
                        json: serde_json::json!({ "number": number, "line": line }),
                    })?;
                }
            }
            ShellVerb::Printwatches { value: None } => {
                let value = if self.prints_watches { "on" } else { "off" };
                let message = format!("printwatches is {value}");
                self.out.print(&MessageOutput { message })?;
            }
            ShellVerb::Printwatches { value: Some(value) } => {
                self.prints_watches = value == OnOff::On;
            }
            ShellVerb::Quit => return Ok(ShellControlFlow::Quit),
            ShellVerb::Redo { .. } => return usage_error("No redoing redos"),
        }
        Ok(ShellControlFlow::Continue)
    }
}

/// Parses a line. If the line requests help, this prints the help and returns `None`.
fn parse_line(line: &str) -> Result<Option<ShellLineVerb>> {
    let words = words::split(line).into_iter().map(Into::into);
    match ShellLine::try_parse_from(normalize_zkcli_options(words)) {
        Ok(line) => Ok(Some(line.verb)),
        Err(error) if error.use_stderr() => Err(error.into()),
        Err(help) => {
            help.print()?;
            Ok(None)
        }
    }
}
