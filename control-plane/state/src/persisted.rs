//! The storage format of changes and snapshots: JSON in an envelope with a format version.
//!
//! JSON lets a node of another version skip unknown fields and default missing ones, configurations and offsets are
//! JSON already, and operators can read it. The cost is negligible: an `fdatasync` takes longer than parsing a change,
//! and a snapshot of 10,000 connectors is read only once.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use towpath_types::Protocol;

/// The format version that this build writes. It reads this version and older ones. Adding a field with a default needs
/// no new version.
pub const FORMAT_VERSION: u32 = 1;

#[derive(Debug, thiserror::Error)]
#[error(
    "could not read the {what}: it is damaged, or was written by a newer version; \
     run the newer version, or, if a majority of the nodes is running, start this one with an empty data directory, \
     and with `--initial-members` or `--join`; if the whole group is lost, start a new one from a backup with \
     `--restore`"
)]
pub struct DecodeError {
    what: &'static str,
    source: serde_json::Error,
}

/// The envelope of a snapshot. The version comes first, so that an unsupported version is rejected before the state is
/// parsed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot<T> {
    pub(crate) version: FormatVersion,
    /// Called `body` in protocol 1. The different name makes a program of that protocol refuse a later snapshot, whose
    /// new fields it would otherwise drop silently.
    #[serde(alias = "body")]
    pub(crate) state: T,
}

/// A marker that serializes as the format version of this build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FormatVersion;

impl Serialize for FormatVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u32(FORMAT_VERSION)
    }
}

impl<'de> Deserialize<'de> for FormatVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match u32::deserialize(deserializer)? {
            FORMAT_VERSION => Ok(Self),
            other => Err(D::Error::custom(format!(
                "the format version is {other}, but this build reads version {FORMAT_VERSION}"
            ))),
        }
    }
}

/// Reads a protocol number, and rejects one that is newer than this build.
pub(crate) fn supported_protocol<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Protocol, D::Error> {
    let protocol = Protocol::deserialize(deserializer)?;
    if protocol > Protocol::CURRENT {
        return Err(D::Error::custom(format!(
            "the cluster has been upgraded to protocol {protocol}, but this build supports up to protocol {}",
            Protocol::CURRENT
        )));
    }
    Ok(protocol)
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("every part of the state has a JSON form")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, DecodeError> {
    serde_json::from_slice(bytes).map_err(|source| DecodeError { what, source })
}

/// Serializes a map with non-string keys as a list of pairs.
pub(crate) mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<K, V, S>(map: &BTreeMap<K, V>, serializer: S) -> Result<S::Ok, S::Error>
    where
        K: Serialize,
        V: Serialize,
        S: Serializer,
    {
        serializer.collect_seq(map)
    }

    pub(crate) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Ok(Vec::deserialize(deserializer)?.into_iter().collect())
    }
}
