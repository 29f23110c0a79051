//! Passwords that do not appear in the list of processes, and the command `zk digest`.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::{env, fs};

use clap::Args;
use serde_json::json;
use zk_startup::config::{DIGEST_ALGORITHMS, DigestAlgorithm};

use crate::cli::{Cli, CliCommand};
use crate::error::{CliError, Result, print_to_stderr, usage_error};
use crate::output::{Printer, TextOrJson};
use crate::verbs::Verb;

const AUTH_VARIABLE: &str = "ZK_AUTH";
pub(crate) const SASL_PASSWORD_VARIABLE: &str = "ZK_SASL_PASSWORD";
pub(crate) const TLS_PASSWORD_VARIABLE: &str = "ZK_TLS_PASSWORD";
/// The variables with passwords. A command that zk runs does not inherit them.
pub(crate) const SECRET_VARIABLES: [&str; 3] =
    [AUTH_VARIABLE, SASL_PASSWORD_VARIABLE, TLS_PASSWORD_VARIABLE];

#[derive(Debug, Args)]
pub(crate) struct DigestArgs {
    /// The name of the user, such as super. The first line of standard input is the password
    user: String,
    /// The value of the servers' DigestAuthenticationProvider.digestAlg
    #[arg(long, default_value = "SHA1", value_parser = parse_algorithm, value_name = "NAME")]
    algorithm: DigestAlgorithm,
}

pub(crate) fn print_digest(args: &DigestArgs, out: Printer) -> Result {
    if args.user.is_empty() || args.user.contains(':') {
        return usage_error("expected a name without a colon, and the password on standard input");
    }
    // A terminal would show the password.
    let mut lines = zk_text::lines(io::stdin());
    let line = (!io::stdin().is_terminal()).then(|| lines.next()).flatten();
    let line = line.transpose()?;
    if line.as_ref().is_some_and(|line| !line.is_valid) {
        return usage_error(format!("standard input: {}", zk_text::UNDECODABLE));
    }
    let Some(password) = line.map(|line| line.text).filter(|text| !text.is_empty()) else {
        return usage_error("expected the password from a file or a pipe: zk digest USER < FILE");
    };
    warn_of_outer_blanks("standard input", &password);
    let login = format!("{}:{password}", args.user);
    let text = args.algorithm.identity(login.as_bytes());
    let json = json!({ "digest": text });
    Ok(out.print(&TextOrJson { json, text })?)
}

/// Removes the logins of `--auth` and `addauth` from the list of processes.
pub(crate) fn hide_login_arguments(cli: &Cli) -> Result {
    // The parser keeps only the logins behind the command, if there are any.
    let words = zk_startup::original_arguments();
    let words = words.iter().map(|word| word.to_string_lossy());
    let options = words.take_while(|word| word != "--");
    let given = options.filter(|word| word == "--auth" || word.starts_with("--auth="));
    if !cli.options.auth.is_empty() && given.count() > cli.options.auth.len() {
        let text = "expected each --auth before the command, or each one behind it";
        return Err(CliError::Usage(text.to_owned()));
    }

    let logins = cli.options.auth.iter();
    let mut secrets = Vec::from_iter(logins.map(|(scheme, auth)| format!("{scheme}:{auth}")));
    if let Some(CliCommand::Verb(Verb::Addauth { scheme, auth })) = &cli.command {
        // A single word may be a login whose scheme is missing.
        secrets.push(auth.as_ref().unwrap_or(scheme).clone());
    }
    zk_startup::hide_arguments(&secrets).map_err(|error| {
        CliError::Usage(format!(
            "cannot hide a login from the list of processes: {error}; use --auth-file or \
             {AUTH_VARIABLE}"
        ))
    })
}

/// Refuses the mistakes that would publish a password. An error does not show the login.
///
/// Servers take the text before the first colon of a `digest` login for the name of the user. That
/// name appears in ACLs and in the audit log. Apache's server also logs an unknown scheme.
pub(crate) fn check_login(scheme: &str, auth: &str) -> std::result::Result<(), &'static str> {
    if scheme.contains(':') {
        Err("expected the scheme as a word of its own, as in addauth digest user:password")
    } else if scheme == "digest" && !auth.is_empty() && !auth.contains(':') {
        Err("expected user:password after digest: without a user, the password would be public")
    } else {
        Ok(())
    }
}

/// Reads the logins in the variable and in `file`. An error does not show their text.
#[expect(clippy::disallowed_methods, reason = "the user names the file")]
pub(crate) fn read_logins(file: Option<&Path>) -> Result<Vec<(String, String)>> {
    let variable = env::var_os(AUTH_VARIABLE).unwrap_or_default();
    let mut logins = parse_logins(AUTH_VARIABLE, variable.as_encoded_bytes())?;
    if let Some(file) = file {
        let origin = file.display().to_string();
        let content = fs::read(file);
        let content = content.map_err(|error| CliError::Usage(format!("{origin}: {error}")))?;
        logins.extend(parse_logins(&origin, &content)?);
    }
    Ok(logins)
}

/// Splits a login into its scheme and its proof.
pub(crate) fn parse_auth(text: &str) -> std::result::Result<(String, String), &'static str> {
    match text.split_once(':') {
        Some((scheme, auth)) if !scheme.is_empty() => Ok((scheme.to_owned(), auth.to_owned())),
        _ => Err("expected scheme:auth, such as digest:user:password"),
    }
}

/// Skips comments and blank lines. Blanks at the end of a line belong to its password.
fn parse_logins(origin: &str, content: &[u8]) -> Result<Vec<(String, String)>> {
    let mut logins = Vec::new();
    for line in zk_text::lines(content) {
        let line = line?;
        let text = line.text.trim_start();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let login = match line.is_valid {
            true => parse_auth(text)
                .and_then(|(scheme, auth)| check_login(&scheme, &auth).map(|()| (scheme, auth))),
            false => Err(zk_text::UNDECODABLE),
        };
        let place = format!("{origin}, line {}", line.number);
        logins.push(login.map_err(|error| CliError::Usage(format!("{place}: {error}")))?);
        warn_of_outer_blanks(&place, text);
    }
    Ok(logins)
}

/// Servers accept any `digest` login, so a stray blank would only show as a missing permission.
fn warn_of_outer_blanks(place: &str, text: &str) {
    if text != text.trim() {
        print_to_stderr(format_args!(
            "zk: {place}: the blank at an end is a part of the password"
        ));
    }
}

fn parse_algorithm(text: &str) -> std::result::Result<DigestAlgorithm, &'static str> {
    let mut known = DIGEST_ALGORITHMS.into_iter();
    let found = known.find(|(name, _)| name.eq_ignore_ascii_case(text));
    let (_, algorithm) = found.ok_or("expected SHA1, SHA-224, SHA-256, SHA-384 or SHA-512")?;
    Ok(algorithm)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_logins_may_have_a_mark_comments_and_blank_lines() {
        let content = b"\xef\xbb\xbf# rotated: \xb2\r\n \r\n  digest:ann:#1 \r\n";
        let login = ("digest".to_owned(), "ann:#1 ".to_owned());
        assert_eq!(parse_logins("file", content).unwrap(), [login]);
        for content in [
            &b"\nsecret"[..],
            b"\ndigest:secret",
            b"\ndigest:ann:secret\xb2",
        ] {
            let error = parse_logins("file", content).unwrap_err().to_string();
            assert!(error.starts_with("file, line 2: ") && !error.contains("secret"));
        }
    }
}
