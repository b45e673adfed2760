//! Parses a configuration into the components of a task. Each component reads its own keys; no connections are made.

use towpath_connect::{ConnectorError, Result};
use towpath_connector_kit::SettingError;

use crate::bucket::Bucket;
use crate::format::Encoders;
use crate::keys::Flavour;
use crate::naming::Naming;
use crate::rotation::Rotation;

pub(crate) struct Settings {
    pub(crate) bucket: Bucket,
    pub(crate) encoders: Encoders,
    pub(crate) naming: Naming,
    pub(crate) rotation: Rotation,
}

pub(crate) type Values<'a> = towpath_connector_kit::Values<'a, Flavour>;

impl Settings {
    pub(crate) fn parse(values: &Values<'_>) -> Result<Self> {
        Self::read(values).map_err(|errors| ConnectorError::config(SettingError::join(&errors)))
    }

    pub(crate) fn read(values: &Values<'_>) -> Result<Self, Vec<SettingError>> {
        let refused = values
            .flavour
            .refused()
            .iter()
            .filter(|(key, _)| values.optional(key).is_some());
        let mut problems: Vec<SettingError> = refused
            .map(|(key, advice)| SettingError::new(key, format!("is not supported: {advice}")))
            .collect();

        let naming = Naming::read(values);
        let rotation = Rotation::read(values, naming.as_ref().ok().and_then(Naming::timestamps));
        match (Bucket::read(values), Encoders::read(values), naming, rotation) {
            (Ok(bucket), Ok(encoders), Ok(naming), Ok(rotation)) if problems.is_empty() => Ok(Self {
                bucket,
                encoders,
                naming,
                rotation,
            }),
            (bucket, encoders, naming, rotation) => {
                problems.extend(
                    [bucket.err(), encoders.err(), naming.err(), rotation.err()]
                        .into_iter()
                        .flatten(),
                );
                problems.dedup_by(|a, b| a.to_string() == b.to_string());
                Err(problems)
            }
        }
    }
}

/// Returns a class name, stripping the package only if it is Confluent's or Amazon's. A class from any other package may
/// behave differently despite a familiar name.
pub(crate) fn class_name<'v>(values: &'v Values<'_>, key: &str) -> &'v str {
    let name = values.text(key);
    let is_known = ["io.confluent.connect.", "com.amazonaws.", "software.amazon."]
        .iter()
        .any(|package| name.starts_with(package));
    name.rsplit(['.', '$'])
        .next()
        .filter(|_| is_known)
        .unwrap_or(name)
}
