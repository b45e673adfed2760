//! Parses a configuration into the components of a task. Each component reads its own keys; no connections are made.

use std::sync::Arc;

use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_connector_kit::{IgnoredTombstones, SettingError};

use crate::body::Framing;
use crate::endpoint::Endpoint;
use crate::keys::Flavour;
use crate::message::Encoder;
use crate::reporter::Reporter;
use crate::retry::RetryPolicy;

pub(crate) struct Settings {
    pub(crate) encoder: Encoder,
    pub(crate) framing: Framing,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) retry: RetryPolicy,
    pub(crate) reporter: Reporter,
    /// `None` if an ignored tombstone is no loss.
    pub(crate) tombstones: Option<IgnoredTombstones>,
}

pub(crate) type Values<'a> = towpath_connector_kit::Values<'a, Flavour>;

impl Settings {
    pub(crate) fn parse(flavour: Flavour, config: &ConfigMap) -> Result<Self> {
        Self::read(&Values::parse(flavour, config)?)
            .map_err(|errors| ConnectorError::config(SettingError::join(&errors)))
    }

    pub(crate) fn read(values: &Values<'_>) -> Result<Self, Vec<SettingError>> {
        match (
            Encoder::read(values),
            Endpoint::read(values),
            RetryPolicy::read(values),
        ) {
            (Ok(encoder), Ok(endpoint), Ok(retry)) => Ok(Self {
                tombstones: IgnoredTombstones::from_config(values.given).filter(|_| encoder.keeps_by_key()),
                encoder,
                framing: Framing::read(values),
                endpoint: Arc::new(endpoint),
                retry,
                reporter: Reporter::read(values),
            }),
            (encoder, endpoint, retry) => {
                let mut problems = [encoder.err(), endpoint.err(), retry.err()]
                    .into_iter()
                    .flatten()
                    .collect::<Vec<_>>();
                // The encoder and the endpoint both parse the address filter, so its errors can appear twice.
                problems.dedup();
                Err(problems)
            }
        }
    }
}

pub(crate) fn credential<'v>(values: &'v Values<'_>, key: &str) -> Result<&'v str, SettingError> {
    values
        .optional(key)
        .ok_or_else(|| SettingError::new(key, "must be set for the chosen type of authentication"))
}

/// Splits the value of `key` at the separator configured in `separator_key`.
pub(crate) fn split<'v>(values: &'v Values<'_>, key: &str, separator_key: &str) -> Vec<&'v str> {
    // The Java connector treats separators as regexes, so existing configurations escape them, as in `\|`.
    match values.text(separator_key).trim_start_matches('\\') {
        "" => vec![values.text(key)],
        separator => values.text(key).split(separator).collect(),
    }
}
