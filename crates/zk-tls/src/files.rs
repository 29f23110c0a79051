//! Reads the files of a [`TlsConfig`].
#![expect(clippy::disallowed_methods, reason = "the stores are read here")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{TlsConfig, TlsError};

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
