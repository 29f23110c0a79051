//! The last valid value in the option `file`, with its origin.
//!
//! ```text
//!  zk-config 2 {"servers":["zk1:2181"],"layers":[{"path":"/prod/shop","bytes":11},…]}\n
//!  the data of each layer, with \n between two layers
//! ```
//!
//! A file of version 1 has only the data of one layer. The first line of version 2 is no JSON, so a
//! reader of version 1 does not take it for a value whose fields all have their defaults.

use std::path::PathBuf;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use zk_client::Handle;

use super::local_file;

const MAGIC: &[u8] = b"zk-config ";
const VERSION: &[u8] = b"2 ";

/// The file of one `Config`. Its failures are warnings, because the `Config` works without it.
#[derive(Debug)]
pub(super) struct SavedValue {
    pub(super) file: PathBuf,
    origin: FileOrigin,
    /// The layers that this client has last written to the file.
    written: Option<Vec<Bytes>>,
}

/// The place from which a client reads its configuration.
#[derive(Debug)]
struct FileOrigin {
    servers: Vec<String>,
    /// The paths of the layers, with the chroot.
    paths: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct FileHeader {
    servers: Vec<String>,
    layers: Vec<LayerHeader>,
}

#[derive(Serialize, Deserialize)]
struct LayerHeader {
    path: String,
    bytes: usize,
}

impl SavedValue {
    pub(super) fn new(zk: &Handle, paths: &[String], file: PathBuf) -> Self {
        let origin = FileOrigin {
            servers: zk.configured_servers().to_vec(),
            paths: Vec::from_iter(paths.iter().map(|path| zk.absolute_path(path))),
        };
        Self {
            file,
            origin,
            written: None,
        }
    }

    /// Returns the data of each layer, unless the file is missing or has another origin.
    pub(super) async fn read(&self) -> Option<Vec<Bytes>> {
        let path = self.file.display();
        let content = local_file::read(&self.file).await;
        let content = content.map_err(|error| error.to_string()).transpose()?;
        match content.and_then(|content| self.origin.decode(content.into())) {
            Ok(layers) => {
                info!(%path, "reading the last valid configuration from the file");
                Some(layers)
            }
            Err(error) => {
                warn!(%path, error, "cannot read the last configuration");
                None
            }
        }
    }

    pub(super) fn written(&self) -> Option<&[Bytes]> {
        self.written.as_deref()
    }

    /// Stores the layers, unless the file already has them.
    pub(super) async fn write(&mut self, layers: Vec<Bytes>) {
        if self.written.as_ref() == Some(&layers) {
            return;
        }
        match local_file::write(&self.file, self.origin.encode(&layers)).await {
            Ok(()) => self.written = Some(layers),
            Err(error) => {
                let path = self.file.display();
                warn!(%path, %error, "cannot keep the configuration in the file");
            }
        }
    }

    /// Renames the file, so that the next start does not use a deleted value. The file of another
    /// origin stays.
    pub(super) async fn mark_deleted(&mut self) {
        self.written = None;
        if let Ok(Some(content)) = local_file::read(&self.file).await
            && self.origin.decode(content.into()).is_err()
        {
            return;
        }
        match local_file::mark_deleted(&self.file).await {
            Ok(Some(copy)) => warn!(
                path = self.origin.paths.first(),
                copy = %copy.display(),
                "the configuration is deleted; to restore it, publish the value in the copy"
            ),
            Ok(None) => {}
            Err(error) => warn!(
                path = %self.file.display(),
                %error,
                "cannot rename the file of a deleted configuration; a later start may use it"
            ),
        }
    }
}

impl FileOrigin {
    fn encode(&self, layers: &[Bytes]) -> Bytes {
        let describe = |(path, data): (&String, &Bytes)| LayerHeader {
            path: path.clone(),
            bytes: data.len(),
        };
        let header = FileHeader {
            servers: self.servers.clone(),
            layers: self.paths.iter().zip(layers).map(describe).collect(),
        };
        let header = serde_json::to_vec(&header).expect("texts and numbers are valid JSON");
        let mut content = [MAGIC, VERSION, &header].concat();
        for data in layers {
            content.push(b'\n');
            content.extend(data);
        }
        content.into()
    }

    fn decode(&self, content: Bytes) -> Result<Vec<Bytes>, String> {
        const CORRUPT: &str = "the file is corrupt, or from a later release";
        let Some(rest) = content.strip_prefix(MAGIC) else {
            return match self.paths.len() {
                1 => Ok(vec![content]),
                _ => Err("the file lacks the overrides".to_owned()),
            };
        };
        let rest = rest.strip_prefix(VERSION).ok_or(CORRUPT)?;
        let header_end = rest.iter().position(|byte| *byte == b'\n');
        let (header, mut rest) = rest.split_at(header_end.ok_or(CORRUPT)?);
        let header = serde_json::from_slice::<FileHeader>(header).map_err(|_| CORRUPT)?;
        self.check_same(&header)?;

        let mut layers = Vec::new();
        for layer in header.layers {
            let start = rest.strip_prefix(b"\n").ok_or(CORRUPT)?;
            let (data, next) = start.split_at_checked(layer.bytes).ok_or(CORRUPT)?;
            layers.push(content.slice_ref(data));
            rest = next;
        }
        match rest.trim_ascii() {
            [] => Ok(layers),
            _ => Err(CORRUPT.to_owned()),
        }
    }

    /// A server belongs to one ensemble, so one common server shows that the ensemble is the same.
    fn check_same(&self, header: &FileHeader) -> Result<(), String> {
        let paths = Vec::from_iter(header.layers.iter().map(|layer| layer.path.clone()));
        let mut servers = header.servers.iter();
        if paths == self.paths && servers.any(|server| self.servers.contains(server)) {
            return Ok(());
        }
        Err(format!(
            "the file has {paths:?} of {:?}, expected {:?} of {:?}; give each its own file",
            header.servers, self.paths, self.servers
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(servers: &[&str], paths: &[&str]) -> FileOrigin {
        FileOrigin {
            servers: Vec::from_iter(servers.iter().map(ToString::to_string)),
            paths: Vec::from_iter(paths.iter().map(ToString::to_string)),
        }
    }

    #[test]
    fn a_file_opens_only_for_the_same_paths_of_the_same_ensemble() {
        let layers = ["1\n", "", "zk-config 2 "].map(Bytes::from);
        let paths = ["/a", "/b", "/c"];
        let content = origin(&["x:1", "y:1"], &paths).encode(&layers);
        let decode = |servers, paths| origin(servers, paths).decode(content.clone());
        assert_eq!(decode(&["z:1", "y:1"], &paths).unwrap(), layers);
        decode(&["y:2"], &paths).unwrap_err();
        decode(&["y:1"], &["/a", "/c", "/b"]).unwrap_err();
        decode(&["y:1"], &["/a", "/b"]).unwrap_err();
        for length in 0..content.len() {
            let start = content.slice(..length);
            origin(&["y:1"], &paths).decode(start).unwrap_err();
        }
    }
}
