//! Reads the files of a [`TlsConfig`].
#![expect(clippy::disallowed_methods, reason = "the stores are read here")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{TlsConfig, TlsError};

pub(crate) const PEM_BEGIN: &str = "-----BEGIN ";
const PEM_END: &str = "-----END ";

/// The content of each file. A reload compares contents, because the times of files are not
/// reliable when Kubernetes replaces a secret.
#[derive(PartialEq, Eq)]
pub(crate) struct FileContents(BTreeMap<PathBuf, Vec<u8>>);

impl FileContents {
    pub(crate) fn read(config: &TlsConfig) -> Result<Self, TlsError> {
        let mut paths: Vec<&PathBuf> = config.crl_file.iter().collect();
        for store in config.key_store.iter().chain(&config.trust_store) {
            paths.push(&store.path);
            paths.extend(&store.key_file);
            paths.extend(&store.password_file);
        }

        let mut contents = BTreeMap::new();
        for path in paths {
            let content = fs::read(path).map_err(|error| TlsError::file(path, error))?;
            contents.insert(path.clone(), content);
        }
        Ok(Self(contents))
    }

    /// The content of a file that the settings name.
    pub(crate) fn get(&self, path: &Path) -> &[u8] {
        self.0.get(path).expect("all files have been read")
    }
}

/// The text of a PEM file, in the form that the parsers expect.
///
/// # Errors
/// If the marker at one end of a block is missing or malformed. A parser would skip that block.
pub(crate) fn decode_pem(content: &[u8]) -> Result<String, &'static str> {
    // `cat` leaves the byte order mark of a second file, and adds no line end after the first one.
    let text = zk_text::decode(content).replace('\u{feff}', "");
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    // A copy from YAML is indented.
    let lines = Vec::from_iter(text.lines().map(str::trim));

    if lines.iter().any(|line| is_malformed_marker(line)) {
        return Err("it contains a malformed PEM block: BEGIN and END need five plain dashes");
    }
    if text.matches(PEM_BEGIN).count() != text.matches(PEM_END).count() {
        return Err("it contains a malformed PEM block: a BEGIN line or an END line is missing");
    }
    Ok(lines.into_iter().flat_map(|line| [line, "\n"]).collect())
}

/// Web pages and word processors turn plain dashes into long ones.
fn is_malformed_marker(line: &str) -> bool {
    let words = line.trim_matches(['-', '–', '—', ' ']);
    let labels = ["CERTIFICATE", "PRIVATE KEY", "X509 CRL"];
    words.starts_with("BEGIN ")
        && labels.iter().any(|label| words.ends_with(label))
        && !line.starts_with(PEM_BEGIN)
}
