//! The identity of a job.

use std::fmt;
use std::str::FromStr;

use rand::RngExt;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::{Builder, Uuid};

use crate::error::{Error, Result};
use crate::support::arguments::invalid_argument;
use crate::support::environment::rng;
use crate::support::hash::stable_hash;

/// The id of a job, which stays the same through all its retries. It is a UUID, and its text and
/// its JSON have the usual form with hyphens.
///
/// ```
/// # use zk_recipes::JobId;
/// let id: JobId = "0b8e6c2a-5d0f-4c57-9a43-7f1e2d3c4b5a".parse()?;
/// assert_eq!(id.to_string().len(), 36);
/// # zk_recipes::Result::<()>::Ok(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(Uuid);

impl JobId {
    pub(super) fn random() -> Self {
        Self(Builder::from_random_bytes(rng().random()).into_uuid())
    }

    /// The id of a job that has none stored. All clients derive the same id from the same `source`,
    /// so they agree on it without a write.
    pub(super) fn derive_from(source: &str) -> Self {
        let hash = |half| u128::from(stable_hash([half].into_iter().chain(source.bytes())));
        let bits = hash(0) << 64 | hash(1);
        Self(Builder::from_custom_bytes(bits.to_be_bytes()).into_uuid())
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_hyphenated().fmt(f)
    }
}

impl fmt::Debug for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JobId({self})")
    }
}

/// Fails with [`Error::InvalidArgument`] unless the text is a UUID.
impl FromStr for JobId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match Uuid::try_parse(text) {
            Ok(uuid) => Ok(Self(uuid)),
            Err(_) => Err(invalid_argument("id", text, "the UUID of a job")),
        }
    }
}

impl Serialize for JobId {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for JobId {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input)?
            .parse()
            .map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two versions of an application must show the same id for a job.
    #[test]
    fn a_derived_id_never_changes() {
        assert_eq!(
            JobId::derive_from("1-a").to_string(),
            "4dbc2a39-fbf0-8114-a10e-e19b34c1d797"
        );
    }
}
