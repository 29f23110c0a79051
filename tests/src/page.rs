//! Runs the commands of a page in the operators' guide against an [`Ensemble`].
//!
//! ```text
//! in the page                     in the test
//! zkN                             the IP address of member N, also in a certificate
//! ssh zkN COMMAND                 COMMAND, with the directory of member N in place of
//!                                 /var/lib/zk-server and /etc/zk-server
//! systemctl, on a member          starts or stops that member
//! export NAME=VALUE, umask MASK   applies to all later commands for this ensemble
//! ```
//!
//! `scripts/hosts` has the programs that stand in for `ssh` and the others.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::{env, fs, thread};

use crate::wait::POLL_INTERVAL;
use crate::{Ensemble, binary_path, script_path};

/// The file in the directory of an ensemble with the shell code that runs before each command.
const PROFILE_FILE: &str = "profile";
/// Creates the file of the ensemble's super user, unless a page has done so.
const SUPER_USER_FILE: &str = "[[ -e super.auth ]] || echo digest:super:golden > super.auth";

/// A Markdown page with commands in blocks of the language `sh`.
#[derive(Debug)]
pub struct GuidePage {
    text: String,
}

impl GuidePage {
    /// Reads a page. The path starts at the root of the repository.
    ///
    /// # Panics
    /// If the page is missing.
    #[must_use]
    pub fn read(path: &str) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        Self {
            text: fs::read_to_string(root.join(path)).expect("the page exists"),
        }
    }

    /// Replaces an example value, such as a password.
    ///
    /// # Panics
    /// If the page does not contain the value.
    #[must_use]
    pub fn replace(mut self, example: &str, value: &str) -> Self {
        assert!(self.text.contains(example), "the page lacks {example:?}");
        self.text = self.text.replace(example, value);
        self
    }

    /// Runs all [commands](Self::commands) of a section, and returns their standard output.
    ///
    /// # Panics
    /// If a command fails.
    pub fn follow(&mut self, heading: &str, ensemble: &mut Ensemble) -> String {
        let commands = self.commands(heading);
        let run = |command: &String| self.run(command, ensemble);
        commands.iter().map(run).collect()
    }

    /// The commands between a heading and the next heading. A command continues after a backslash,
    /// from `<<EOF` to `EOF`, and from `do` to `done`.
    ///
    /// # Panics
    /// If there are none, or the last one does not end.
    #[must_use]
    pub fn commands(&self, heading: &str) -> Vec<String> {
        let (mut commands, mut command) = (Vec::new(), String::new());
        let (mut section, mut language) = ("", None);
        for line in self.text.lines().map(str::trim) {
            if let Some(name) = line.strip_prefix("```") {
                language = language.is_none().then_some(name);
            } else if language.is_none() && line.starts_with('#') {
                section = line.trim_start_matches(['#', ' ']);
            } else if language == Some("sh") && section == heading {
                command.extend([line, "\n"]);
                let is_complete = if command.contains("; do\n") {
                    line.starts_with("done")
                } else {
                    line == "EOF" || !(line.ends_with('\\') || command.contains("<<EOF"))
                };
                if is_complete {
                    commands.push(std::mem::take(&mut command));
                }
            }
        }
        assert!(command.is_empty(), "a command does not end: {command}");
        assert!(!commands.is_empty(), "no commands under {heading:?}");
        commands
    }

    /// Runs one command in the directory of the ensemble, and returns its standard output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn run(&mut self, command: &str, ensemble: &mut Ensemble) -> String {
        let output = self.try_run(command, ensemble);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success(),
            "{command}{}: {printed}{}{}",
            output.status,
            String::from_utf8_lossy(&output.stderr),
            ensemble.log_tails(&ensemble.sids())
        );
        printed.into_owned()
    }

    /// Runs one command that may fail.
    ///
    /// # Panics
    /// If Bash is missing.
    pub fn try_run(&mut self, command: &str, ensemble: &mut Ensemble) -> Output {
        let mut script = command.replace("DNS:", "IP:");
        for sid in ensemble.sids() {
            script = script.replace(&format!("zk{sid}"), &ensemble.address(sid).ip().to_string());
        }
        let profile = ensemble.directory().join(PROFILE_FILE);
        let profile = File::options().create(true).append(true).open(profile);
        let mut profile = profile.expect("the directory is ours");
        if script.starts_with("export ") || script.starts_with("umask ") {
            writeln!(profile, "{script}").expect("the directory is ours");
        }
        let script = format!("{SUPER_USER_FILE}\nsource ./{PROFILE_FILE}\n{script}");
        run_script(&script, ensemble)
    }
}

fn run_script(script: &str, ensemble: &mut Ensemble) -> Output {
    let directory = ensemble.directory().to_owned();
    let requests = directory.join("requests");
    fs::create_dir_all(&requests).expect("the directory is ours");
    let path = format!(
        "{}:{}:{}",
        script_path("hosts").display(),
        binary_path("").display(),
        env::var("PATH").expect("PATH is set")
    );
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", script])
        .env("PATH", path)
        .env("ENSEMBLE_DIRECTORY", &directory)
        .current_dir(directory)
        .stdin(Stdio::null());
    let shell = thread::spawn(move || bash.output());
    while !shell.is_finished() {
        serve_systemctl(&requests, ensemble);
        thread::sleep(POLL_INTERVAL);
    }
    let output = shell.join().expect("the thread only waits");
    output.expect("bash is installed")
}

/// Performs the requests of `scripts/hosts/systemctl`. Each is a file such as `start.1`.
fn serve_systemctl(requests: &Path, ensemble: &mut Ensemble) {
    for entry in fs::read_dir(requests).expect("the directory is ours") {
        let entry = entry.expect("the directory is ours");
        let name = entry.file_name().to_string_lossy().into_owned();
        let (action, sid) = name.split_once('.').expect("a request names a member");
        let sid = sid.parse().expect("a member has a number");
        if action != "start" && ensemble.running_sids().contains(&sid) {
            ensemble.stop(sid);
        }
        if action != "stop" && !ensemble.running_sids().contains(&sid) {
            ensemble.spawn(sid);
        }
        fs::remove_file(entry.path()).expect("the directory is ours");
    }
}
