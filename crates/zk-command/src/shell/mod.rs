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
pub(crate) mod words;

use std::io::Write;

use clap::Parser;
use clap::error::ContextKind;
use tokio::sync::mpsc;
use zk_client::{State, WatchItem};

use crate::cli::Cli;
use crate::error::{CliError, Result, print_notice, usage_error};
use crate::options::GlobalOptions;
use crate::output::{EventOutput, MessageOutput, Printer, TextOrJson};
use crate::parse::normalize_zkcli_options;
use crate::runtime::{run_reporting_outages, run_until_ctrl_c};
use crate::session::{self, CliSession};
use crate::signals::wait_for_ctrl_c;
use crate::verbs::{self, Verb};
use crate::zkcli::{self, ZkCliError};
use args::{OnOff, ShellLine, ShellLineVerb, ShellVerb};
use complete::CompletionHandle;
use editor::{EditorInput, LineEditor, is_comment};

/// The number of lines that `history` prints.
const PRINTED_HISTORY_LINES: usize = 11;

/// The state of the shell between two lines.
struct Shell {
    options: GlobalOptions,
    out: Printer,
    session: Option<CliSession>,
    /// Whether the last attempt to connect has failed.
    has_failed_to_connect: bool,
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

/// Reads and runs lines until the end of the input. Returns the exit code of a script's last line
/// that has failed. At a terminal, or as `zkCli.sh`, it returns that of the last line.
pub(crate) async fn run(options: &GlobalOptions) -> Result<u8> {
    let (events, mut watched) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let mut shell = Shell::new(options, events);
    let mut editor = LineEditor::start(shell.completion_handle.clone())?;
    let success_resets_code = zkcli::is_active() || editor.is_interactive();
    let mut code = 0;
    let report = |error: CliError| {
        error.report(options.json);
        error.exit_code()
    };
    if editor.is_interactive() {
        eprintln!(
            "Connecting to {}; `help` lists the commands",
            options.server
        );
    } else if zkcli::is_active() {
        zkcli::print_greeting(shell.out, &options.server, false)?;
    }
    if let Err(error) = shell.connect().await {
        code = report(error);
    }
    'lines: loop {
        editor.prompt(shell.prompt());
        // The events of a line come before the next line, even if that is ready at once.
        tokio::task::yield_now().await;
        while let Ok(event) = watched.try_recv() {
            shell.print_event(&mut editor, event)?;
        }
        let typed = loop {
            tokio::select! {
                typed = editor.read_line() => break typed,
                Some(event) = watched.recv() => {
                    shell.print_event(&mut editor, event)?;
                }
                interrupted = wait_for_ctrl_c() => {
                    interrupted?;
                    break EditorInput::EndOfInput;
                }
            }
        };
        let line = match typed {
            EditorInput::Line(line) => line,
            EditorInput::Undecodable(number) => {
                let message = format!("line {number}: {}", zk_text::UNDECODABLE);
                code = report(CliError::Usage(message));
                continue;
            }
            EditorInput::Cancelled => continue,
            EditorInput::Failed(error) => return Err(error),
            EditorInput::EndOfInput => break,
        };
        // Pasted lines arrive together.
        let lines = line.lines().map(str::trim_ascii);
        for line in lines.filter(|line| !line.is_empty() && !is_comment(line)) {
            match shell.run_line(line).await {
                Ok(ShellControlFlow::Continue) if success_resets_code => code = 0,
                Ok(ShellControlFlow::Continue) => {}
                Ok(ShellControlFlow::Quit) => break 'lines,
                Err(error) => code = report(error),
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

/// Runs the command in the arguments of `zkCli.sh`. It does not wait for the events of watches.
pub(crate) async fn run_one_verb(options: &GlobalOptions, verb: ShellLineVerb) -> Result<u8> {
    let mut shell = Shell::new(options, mpsc::channel(1).0);
    zkcli::print_greeting(shell.out, &options.server, true)?;
    let connected = shell.connect().await;
    let result = match (connected, verb) {
        (Ok(()), ShellLineVerb::Verb(verb)) => shell.run_verb(verb).await,
        (Ok(()), ShellLineVerb::Shell(verb)) => shell.run_shell_verb(verb).await.map(drop),
        (Err(error), ShellLineVerb::Verb(verb)) if error.is_unreachable() => {
            print_notice(options.json, format_args!("{error}"));
            shell.run_verb(verb).await
        }
        (Err(error), _) => Err(error),
    };
    shell.close().await;
    result.map(|()| 0)
}

impl Shell {
    fn new(options: &GlobalOptions, events: mpsc::Sender<WatchItem>) -> Self {
        Self {
            options: options.clone(),
            out: Printer::new(options.json),
            session: None,
            has_failed_to_connect: false,
            events,
            prints_watches: true,
            history: Vec::new(),
            completion_handle: CompletionHandle::default(),
        }
    }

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
        self.close_on_request().await?;
        let opening = CliSession::open(&self.options, self.events.clone());
        let opened = run_until_ctrl_c(opening).await;
        self.has_failed_to_connect = opened.is_err();
        let session = opened?;
        let state = match session.chroot_handle().state() {
            State::ConnectedReadOnly => "ConnectedReadOnly",
            _ => "SyncConnected",
        };
        self.completion_handle
            .set(Some((**session.chroot_handle()).clone()));
        self.session = Some(session);
        self.print_state_as_zkcli(state)
    }

    async fn close_on_request(&mut self) -> Result {
        if self.session.is_none() {
            return Ok(());
        }
        self.close().await;
        self.print_state_as_zkcli("Closed")
    }

    fn print_state_as_zkcli(&self, state: &str) -> Result {
        if zkcli::is_active() && self.prints_watches {
            self.out.print(&zkcli::local_event(state, "None", "null"))?;
        }
        Ok(())
    }

    async fn close(&mut self) {
        self.completion_handle.set(None);
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }

    async fn run_line(&mut self, line: &str) -> Result<ShellControlFlow> {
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
        if verb.reads_stdin() {
            return usage_error("the shell reads its commands from standard input; name a file");
        }
        let Some(session) = &mut self.session else {
            return self.refuse_without_session(&verb);
        };
        run_reporting_outages(
            session.report_outages(),
            verbs::run(verb, session, self.out),
        )
        .await
    }

    fn refuse_without_session(&self, verb: &Verb) -> Result {
        if !zkcli::is_active() {
            usage_error("Not connected: use connect")
        } else if self.has_failed_to_connect {
            Err(ZkCliError::NoConnection(verb.path().unwrap_or("/").to_owned()).into())
        } else {
            let message = "Not connected".to_owned();
            self.out.print(&MessageOutput { message })?;
            Ok(())
        }
    }

    async fn run_shell_verb(&mut self, verb: ShellVerb) -> Result<ShellControlFlow> {
        match verb {
            ShellVerb::Close => self.close_on_request().await?,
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
            ShellVerb::Quit => {
                self.close_on_request().await?;
                return Ok(ShellControlFlow::Quit);
            }
            ShellVerb::Redo { .. } => return usage_error("No redoing redos"),
        }
        Ok(ShellControlFlow::Continue)
    }
}

/// Parses a line. If the line requests help, this prints the help and returns `None`.
fn parse_line(line: &str) -> Result<Option<ShellLineVerb>> {
    let words = words::split(line).or_else(|error| usage_error(error.to_string()))?;
    let words = words.into_iter().map(Into::into);
    match ShellLine::try_parse_from(normalize_zkcli_options(words)) {
        Ok(line) => Ok(Some(line.verb)),
        Err(error) if error.use_stderr() => Err(describe_parse_error(error)),
        Err(help) => {
            help.print()?;
            Ok(None)
        }
    }
}

/// Some commands of `zk` take over the process or need no session, so the shell lacks them.
fn describe_parse_error(error: clap::Error) -> CliError {
    let word = error.get(ContextKind::InvalidSubcommand);
    match word.map(ToString::to_string) {
        Some(name) if Cli::definition().find_subcommand(&name).is_some() => CliError::Usage(
            format!("{name} does not work in a script or in this shell: run zk {name} by itself"),
        ),
        _ => error.into(),
    }
}
