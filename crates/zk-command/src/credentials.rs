//! Passwords that do not appear in the list of processes, and the command `zk digest`.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::{env, fs};

use clap::Args;
use serde_json::json;
use zk_startup::config::{DIGEST_ALGORITHMS, DigestAlgorithm};

use crate::error::{CliError, Result, usage_error};
use crate::output::{Printer, TextOrJson};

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
    let mut line = String::new();
    if !io::stdin().is_terminal() {
        io::stdin().read_line(&mut line)?;
    }
    let Some(password) = line.lines().next().filter(|password| !password.is_empty()) else {
        return usage_error("expected the password from a file or a pipe: zk digest USER < FILE");
    };
    let login = format!("{}:{password}", args.user);
    let text = args.algorithm.identity(login.as_bytes());
    let json = json!({ "digest": text });
    Ok(out.print(&TextOrJson { json, text })?)
}

/// Reads the logins in the variable and in `file`. An error does not show their text.
pub(crate) fn read_logins(file: Option<&Path>) -> Result<Vec<(String, String)>> {
    let variable = env::var_os(AUTH_VARIABLE).unwrap_or_default();
    let mut logins = parse_logins(AUTH_VARIABLE, &variable.to_string_lossy())?;
    if let Some(file) = file {
        let origin = file.display().to_string();
        let text = fs::read_to_string(file);
        let text = text.map_err(|error| CliError::Usage(format!("{origin}: {error}")))?;
        logins.extend(parse_logins(&origin, &text)?);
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

fn parse_logins(origin: &str, text: &str) -> Result<Vec<(String, String)>> {
    let lines = text.lines().filter(|line| !line.is_empty());
    let explain = |error| CliError::Usage(format!("{origin}: {error}"));
    lines
        .map(|line| parse_auth(line).map_err(explain))
        .collect()
}

fn parse_algorithm(text: &str) -> std::result::Result<DigestAlgorithm, &'static str> {
    let mut known = DIGEST_ALGORITHMS.into_iter();
    let found = known.find(|(name, _)| name.eq_ignore_ascii_case(text));
    let (_, algorithm) = found.ok_or("expected SHA1, SHA-224, SHA-256, SHA-384 or SHA-512")?;
    Ok(algorithm)
}
