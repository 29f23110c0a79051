//! Runs the commands of a page in the operators' guide against an [`Ensemble`].
//!
//! ```text
//! in the page                                  in the test
//! zkN                                          the IP address of member N
//! ssh zkN systemctl start|stop zk-server       starts or stops member N
//! ssh zkN COMMAND                              COMMAND, with the folder of member N in place of
//!                                              /var/lib/zk-server and /etc/zk-server
//! export NAME=VALUE                            applies to all later commands
//! ```

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::{Ensemble, program_path};

/// As `ssh` does, this function passes its arguments through a second shell. The test has only one
/// user.
const LOCAL_SSH: &str = r#"ssh() { shift; bash -euc "$*"; }
runuser() { shift 3; "$@"; }; chown() { ls "$2" >/dev/null; }; export -f runuser chown
"#;
/// Creates the files of the ensemble's super user, unless the page has done so.
const SUPER_USER_FILES: &str = "[[ -e super.auth ]] || echo digest:super:golden > super.auth
[[ -e super.header ]] || echo 'Authorization: digest super:golden' > super.header
";
const MEMBER_FOLDERS: [&str; 2] = ["/var/lib/zk-server", "/etc/zk-server"];

/// A Markdown page with commands in blocks of the language `sh`.
#[derive(Debug)]
pub struct GuidePage {
    text: String,
    /// The shell code that runs before each command.
    prelude: String,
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
            prelude: [LOCAL_SSH, SUPER_USER_FILES].concat(),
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
        commands.iter().map(|it| self.run(it, ensemble)).collect()
    }

    /// The commands between a heading and the next heading. A command continues after a backslash,
    /// and from `<<EOF` to `EOF`.
    ///
    /// # Panics
    /// If there are none.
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
                if !line.ends_with('\\') && (line == "EOF" || !command.contains("<<EOF")) {
                    commands.push(std::mem::take(&mut command));
                }
            }
        }
        assert!(!commands.is_empty(), "no commands under {heading:?}");
        commands
    }

    /// Runs one command in the folder of the ensemble, and returns its standard output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn run(&mut self, command: &str, ensemble: &mut Ensemble) -> String {
        let mut script = command.to_owned();
        for sid in ensemble.sids() {
            script = script.replace(&format!("zk{sid}"), &ensemble.address(sid).ip().to_string());
        }
        match *command.split_whitespace().collect::<Vec<_>>() {
            ["export", ..] => self.prelude.extend([&script, "\n"]),
            ["ssh", host, "systemctl", "start", "zk-server", ..] => ensemble.spawn(sid_of(host)),
            ["ssh", host, "systemctl", "stop", "zk-server", ..] => {
                if ensemble.running_sids().contains(&sid_of(host)) {
                    ensemble.stop(sid_of(host));
                }
            }
            ["ssh", host, ..] => {
                let folder = ensemble.data_dir(sid_of(host)).to_string_lossy();
                for example in MEMBER_FOLDERS {
                    script = script.replace(example, &folder);
                }
                return self.run_script(&script, ensemble);
            }
            _ => return self.run_script(&script, ensemble),
        }
        String::new()
    }

    fn run_script(&self, script: &str, ensemble: &Ensemble) -> String {
        let path = env::var("PATH").expect("PATH is set");
        let output = Command::new("bash")
            .args([
                "-euo",
                "pipefail",
                "-c",
                &format!("{}{script}", self.prelude),
            ])
            .env("PATH", format!("{}:{path}", program_path("").display()))
            .current_dir(ensemble.folder())
            .output()
            .expect("bash is installed");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success(),
            "{script}{}: {printed}{}{}",
            output.status,
            String::from_utf8_lossy(&output.stderr),
            ensemble.log_tails(&ensemble.sids())
        );
        printed.into_owned()
    }
}

fn sid_of(host: &str) -> u8 {
    let sid = host.rsplit_once("zk").and_then(|(_, sid)| sid.parse().ok());
    sid.unwrap_or_else(|| panic!("{host} is not zk1, zk2 or the like"))
}
