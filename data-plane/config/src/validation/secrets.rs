//! Keeps secrets out of validation results. Values from a config provider are shown as they were submitted, and a
//! configuration that is printed in full has its passwords hidden.

use towpath_connect::ConfigMap;
use towpath_plugin_catalog::ConfigValueInfo;
use towpath_types::secrets::is_secret;

use super::infos::ConfigInfos;
use super::java_hash::{buckets_when_copied, in_map_order};
use super::{Request, ValidationError};
use crate::secrets::{HIDDEN, masked};

const INVALID_VALUE: &str = "Invalid value ";
const FOR_CONFIGURATION: &str = " for configuration ";

/// The minimum length of a secret that is searched for throughout a message. Shorter ones occur in ordinary words.
const SHORTEST_SECRET: usize = 4;

/// Formats the configuration as Java prints a map, with secrets hidden. Used only when the connector class is unknown,
/// so its PASSWORD keys are unknown too.
pub(super) fn printed(config: &ConfigMap) -> String {
    let entries = in_map_order(
        config.iter().collect(),
        buckets_when_copied(config.len()),
        |(key, _)| key,
    );
    let entries: Vec<String> = entries
        .into_iter()
        .map(|(key, value)| match value {
            Some(value) if is_secret(key, value) => format!("{key}={HIDDEN}"),
            Some(value) => format!("{key}={value}"),
            None => format!("{key}=null"),
        })
        .collect();
    format!("{{{}}}", entries.join(", "))
}

/// Replaces each resolved value with the submitted text.
pub(super) fn hide_resolved(infos: &mut ConfigInfos, request: Request<'_>) {
    for value in infos
        .configs
        .iter_mut()
        .filter_map(|config| config.value.as_mut())
    {
        for error in &mut value.errors {
            *error = masked(error).into_owned();
        }
        let raw = request.raw.get(&value.name);
        let resolved = request.resolved.get(&value.name);
        if let (Some(raw), Some(resolved)) = (raw, resolved)
            && raw != resolved
        {
            hide(value, raw, resolved);
        }
    }
}

/// Masks passwords and config provider values in a key's error message. `values` is the key's (raw, resolved) value.
pub(super) fn redact(message: &str, values: Option<(&str, &str)>) -> String {
    let message = masked(message);
    match values {
        Some((raw, resolved)) if raw != resolved => with_submitted_text(&message, raw, resolved.trim()),
        _ => message.into_owned(),
    }
}

/// Hides the resolved value of an override that cannot be parsed.
pub(super) fn hide_in_error(error: ValidationError, request: Request<'_>) -> ValidationError {
    match error {
        ValidationError::Override {
            key,
            full_key,
            problem,
            text,
        } => ValidationError::Override {
            text: request.raw.get(&full_key).map_or(text, str::to_owned),
            key,
            full_key,
            problem,
        },
        other => other,
    }
}

fn hide(info: &mut ConfigValueInfo, raw: &str, resolved: &str) {
    if let Some(value) = &mut info.value
        && value != HIDDEN
    {
        raw.clone_into(value);
    }
    for error in &mut info.errors {
        *error = with_submitted_text(error, raw, resolved.trim());
    }
}

/// Replaces the resolved value in an error. Most errors start with the value, formatted according to its type.
fn with_submitted_text(error: &str, raw: &str, resolved: &str) -> String {
    let shown = error
        .strip_prefix(INVALID_VALUE)
        .and_then(|rest| rest.split_once(FOR_CONFIGURATION));
    let error = match shown {
        Some((_, rest)) => format!("{INVALID_VALUE}{raw}{FOR_CONFIGURATION}{rest}"),
        None => error.to_owned(),
    };
    if resolved.len() < SHORTEST_SECRET {
        return error;
    }
    error.replace(resolved, raw)
}
