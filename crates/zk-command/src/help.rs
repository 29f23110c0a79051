//! The layout of `zk --help`. clap would list all commands in one block.

use std::fmt::Write as _;

use clap::Command;

/// The headings, and the names of their commands.
const GROUPS: [(&str, &str); 3] = [
    (
        "Znodes",
        "ls tree get stat create set delete deleteall getAcl setAcl watch addWatch removewatches \
         getEphemerals getAllChildrenNumber sync addauth whoami dump load",
    ),
    (
        "Recipes",
        "recipes lock rwlock semaphore elect handover holders cron barrier jobs queue counter \
         config group discover task",
    ),
    (
        "Operating",
        "doctor ensemble top member reconfig backup restore files listquota setquota delquota \
         bench digest version",
    ),
];

pub(crate) const FOOTER: &str = "\
Exit codes:
  0    success
  1    the server refused the request, or a file is corrupt
  2    the command line is wrong
  3    no server was reached, or the connection or session was lost; a write may have been applied
  zk lock and zk elect exit with the exit code of their command. Other codes: 128 plus the signal
  that ended the command; 123 if the lock was lost; 124 if --wait ran out; 125 if zk itself failed;
  126 if the command could not be run, or needs --foreground; 127 if it was not found

Scripts:
  Without a command, zk runs the lines of standard input. A line that begins with # is a comment.
  Quotes have no escapes. After a line has failed, the later ones still run, and zk exits with that
  line's code

Stored text:
  Control characters are shown as escapes. For the exact data, use --json, or send the output of
  zk get or zk queue take into a pipe or a file

Examples:
  zk create /a hello                      create a znode
  zk get -s /a --server zk1,zk2/app --json
  zk watch --recursive /                  print all changes as they happen
  zk dump / > tree.jsonl; zk --server other load < tree.jsonl
  zk lock /locks/report -- ./report.sh    run a command on one machine at a time
  zk cron /jobs/backup '30 2 * * *' -- ./backup.sh
  zk bench mix --sessions 30 --in-flight 16 --duration 10s
  zk                                      an interactive shell";

/// Lists the commands under their headings, before the options.
pub(crate) fn group_commands(cli: Command) -> Command {
    let (header, literal) = (
        cli.get_styles().get_header(),
        cli.get_styles().get_literal(),
    );
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names.split(' ') {
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("a group has only commands with a description");
            _ = writeln!(template, "  {literal}{name:20}{literal:#}  {about}");
        }
    }
    _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    cli.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_command_is_in_one_group() {
        let cli = Cli::definition();
        let visible = cli
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.split(' '))
            .collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
