//! Turns the data of a configuration's layers into a valid value. A configuration without overrides
//! has one layer, whose data can have any format.

use std::iter;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::{self, RuntimeFlavor};
use tracing::warn;
use zk_client::{CodecError, Decoder};
use zk_proto::path::parent_of;

use super::merge::merge_layers;
use super::{ActiveRevision, ConfigOptions};
use crate::error::Result;
use crate::layout::config::ConfigPart;
use crate::support::arguments::{check_path, invalid_argument};

/// Decodes and checks a value.
pub(super) type ValueDecoder<T> = Box<dyn Decoder<T> + Send + Sync>;

/// The data of one layer.
#[derive(Debug, Clone, Default)]
pub(super) struct LayerValue {
    /// It is empty if the layer has no value.
    pub(super) data: Bytes,
    /// Its number in the history, if that is known.
    pub(super) number: Option<i32>,
    pub(super) is_staged: bool,
}

impl LayerValue {
    /// A published value whose number is unknown.
    pub(super) fn unnumbered(data: Bytes) -> Self {
        Self {
            data,
            ..Self::default()
        }
    }

    pub(super) fn revision(&self) -> Option<ActiveRevision> {
        (!self.data.is_empty()).then_some(ActiveRevision {
            number: self.number,
            is_staged: self.is_staged,
        })
    }
}

/// A value that has passed the check.
pub(super) struct ValidatedConfig<T> {
    pub(super) layers: Vec<LayerValue>,
    /// The merged bytes, with the fields that `T` does not know.
    pub(super) data: Bytes,
    pub(super) value: Arc<T>,
}

impl<T> ValidatedConfig<T> {
    pub(super) fn layer_data(&self) -> Vec<Bytes> {
        Vec::from_iter(self.layers.iter().map(|layer| layer.data.clone()))
    }
}

/// The paths of a configuration, and the application's decoder.
pub(super) struct ConfigLayers<T> {
    /// The first path, and then the overrides.
    pub(super) paths: Vec<String>,
    decoder: ValueDecoder<T>,
}

impl<T> ConfigLayers<T> {
    pub(super) fn new(path: String, options: &ConfigOptions, decoder: ValueDecoder<T>) -> Self {
        let paths = Vec::from_iter(iter::once(path).chain(options.overrides.clone()));
        Self { paths, decoder }
    }

    pub(super) fn first_path(&self) -> &str {
        self.paths.first().expect("the first layer always exists")
    }

    pub(super) fn check_arguments(&self, options: &ConfigOptions) -> Result<()> {
        for path in &self.paths {
            check_path(path)?;
            let is_repeated = self.paths.iter().filter(|other| *other == path).count() > 1;
            let is_part = ConfigPart::of_path(path).is_some()
                && self.paths.iter().any(|other| other == parent_of(path));
            if is_repeated || is_part {
                let expected = "a path that no other layer has, or uses for its history or rollout";
                return Err(invalid_argument("layer", path, expected));
            }
        }
        match options.max_fallback_revisions {
            count @ 1.. if self.paths.len() > 1 => {
                let expected = "0 with overrides, because each layer has its own history";
                Err(invalid_argument("max_fallback_revisions", count, expected))
            }
            _ => Ok(()),
        }
    }

    /// Merges, decodes and checks the layers. Logs a warning with `source` if the value is invalid.
    pub(super) fn validate(
        &self,
        source: &str,
        layers: Vec<LayerValue>,
    ) -> Result<ValidatedConfig<T>> {
        let decode = || {
            let data = self.merge(&layers)?;
            let value = Arc::new(allow_blocking(|| self.decoder.decode(&data))?);
            Ok(ValidatedConfig {
                layers,
                data,
                value,
            })
        };
        catch_unwind(AssertUnwindSafe(decode))
            .unwrap_or_else(|_| Err(CodecError::new("the check has panicked").into()))
            .inspect_err(|error| warn!(path = source, %error, "ignoring an invalid configuration"))
    }

    pub(super) fn describe_missing_first_layer(&self) -> String {
        format!("the first layer {} has no value", self.first_path())
    }

    fn merge(&self, layers: &[LayerValue]) -> Result<Bytes, CodecError> {
        if let [only] = layers {
            return Ok(only.data.clone());
        }
        let paths = self.paths.iter().map(String::as_str);
        let merged = merge_layers(paths.zip(layers.iter().map(|layer| &*layer.data)))?;
        let merged = merged.ok_or_else(|| CodecError::new(self.describe_missing_first_layer()))?;
        Ok(merged.to_json().into())
    }
}

/// Runs a decoder or check of the application, which may block. A multi-threaded runtime moves the
/// other tasks of this thread to another thread meanwhile.
fn allow_blocking<T>(work: impl FnOnce() -> T) -> T {
    match runtime::Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}
