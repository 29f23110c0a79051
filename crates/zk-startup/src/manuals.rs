//! Manual pages and shell completions.
#![expect(clippy::disallowed_methods, reason = "it writes files")]

use std::path::Path;
use std::{fs, io};

use clap_complete::Shell;

/// Writes the manual pages and completions of a binary below `share`, in the directories in which
/// `man`, Bash, Zsh and fish look for them below `/usr/share`.
///
/// # Errors
/// If a file cannot be written.
pub fn write_manuals(mut command: clap::Command, share: &Path) -> io::Result<()> {
    let create_directory = |name| fs::create_dir_all(share.join(name)).map(|()| share.join(name));
    clap_mangen::generate_to(command.clone(), create_directory("man/man1")?)?;
    let name = command.get_name().to_owned();
    for (shell, directory) in [
        (Shell::Bash, "bash-completion/completions"),
        (Shell::Zsh, "zsh/vendor-completions"),
        (Shell::Fish, "fish/vendor_completions.d"),
    ] {
        clap_complete::generate_to(shell, &mut command, &name, create_directory(directory)?)?;
    }
    Ok(())
}
