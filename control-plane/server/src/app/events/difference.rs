//! Computes a per-key configuration diff without secrets (invariant 8). A value is shown only if it is known to be
//! harmless: a worker has described its key with a type other than PASSWORD, and it does not look like a secret.

use std::collections::BTreeMap;

use serde::Deserialize;
use towpath_state::{Difference, KeyChange};
use towpath_types::{ConnectorConfig, RateLimit, Revision};

use super::super::shown::{HIDDEN, is_secret};

/// The maximum length of a value in a diff. Longer values are truncated.
const MAX_VALUE_BYTES: usize = 200;
/// Size limit for the keys and values of one diff. Changes that do not fit are only counted.
const MAX_BYTES: usize = 4 * 1024;

const PASSWORD: &str = "PASSWORD";

/// The parts of a validation response that this module needs.
#[derive(Deserialize)]
struct Described {
    configs: Vec<DescribedKey>,
}

#[derive(Deserialize)]
struct DescribedKey {
    definition: Option<Definition>,
}

#[derive(Deserialize)]
struct Definition {
    name: String,
    r#type: String,
}

/// Maps each key that a worker described to whether its type is other than PASSWORD. Empty if the JSON cannot be
/// parsed.
pub(crate) fn described_keys(config_infos_json: &str) -> BTreeMap<String, bool> {
    let described: Result<Described, _> = serde_json::from_str(config_infos_json);
    let keys = described.into_iter().flat_map(|described| described.configs);
    let definitions = keys.filter_map(|key| key.definition);
    definitions
        .map(|definition| (definition.name, definition.r#type != PASSWORD))
        .collect()
}

/// Lists the changed keys in the order of the new configuration, followed by the removed keys.
pub(crate) fn difference(
    from: Revision,
    before: &ConnectorConfig,
    after: &ConnectorConfig,
    described: &BTreeMap<String, bool>,
) -> Difference {
    let gone = before.keys().filter(|key| !after.contains_key(key));
    let changed = after
        .keys()
        .chain(gone)
        .filter(|key| before.entry(key) != after.entry(key));

    let mut difference = Difference {
        from,
        ..Difference::default()
    };
    let mut bytes = 0;
    for key in changed {
        let shown = |config: &ConnectorConfig| Some(shown(key, config.entry(key)?, described));
        let change = KeyChange {
            key: key.to_owned(),
            before: shown(before),
            after: shown(after),
        };
        let texts = [Some(&change.key), change.before.as_ref(), change.after.as_ref()];
        bytes += texts.into_iter().flatten().map(String::len).sum::<usize>();
        if bytes > MAX_BYTES {
            difference.more += 1;
        } else {
            difference.changes.push(change);
        }
    }

    difference
}

fn shown(key: &str, value: Option<&str>, described: &BTreeMap<String, bool>) -> String {
    let Some(value) = value else {
        return "null".to_owned();
    };
    let is_shown = is_reference(value) || (is_plain(key, described) && !is_secret(key, value));
    if !is_shown {
        return HIDDEN.to_owned();
    }
    // Cut an HTTP URL after its host, because a webhook's secret is in the path or query. Connectors accept leading
    // whitespace and a scheme in any letter case.
    let scheme = value.trim_start().get(..4);
    let after_host = value
        .match_indices(['/', '?'])
        .nth(2)
        .filter(|_| scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("http")));
    let end = after_host.map_or(MAX_VALUE_BYTES, |(place, _)| MAX_VALUE_BYTES.min(place + 1));
    let (kept, rest) = value.split_at(value.floor_char_boundary(end));
    if rest.is_empty() {
        value.to_owned()
    } else {
        format!("{kept}…")
    }
}

/// Whether the key is known not to be a password. A removed key may no longer be described, so some are recognized by
/// name: rate limits, transform and predicate classes, and Kafka client overrides, whose secrets have well-known names.
fn is_plain(key: &str, described: &BTreeMap<String, bool>) -> bool {
    let is_known = || {
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
        is_in(&["producer.override.", "consumer.override.", "admin.override."])
            || (is_in(&["transforms.", "predicates."]) && key.ends_with(".type"))
            || RateLimit::KEYS.contains(&key)
    };
    described.get(key).copied().unwrap_or_else(is_known)
}

/// Whether the value is exactly one `${provider:path:key}` reference, which only a worker can resolve.
fn is_reference(value: &str) -> bool {
    let inner = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    inner.is_some_and(|inner| inner.contains(':') && !inner.contains(['{', '}']))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESCRIBED: &str = r#"{"name":"x","error_count":0,"groups":[],"configs":[
        {"definition":{"name":"topic","type":"STRING","required":true},"value":{"name":"topic"}},
        {"definition":{"name":"tasks.max","type":"INT"},"value":null},
        {"definition":{"name":"url","type":"STRING"},"value":null},
        {"definition":{"name":"db.token","type":"STRING"},"value":null},
        {"definition":{"name":"pin","type":"PASSWORD"},"value":null},
        {"definition":null,"value":{"name":"undefined"}}]}"#;

    fn config(json: &str) -> ConnectorConfig {
        serde_json::from_str(json).unwrap()
    }

    /// Formats each change as `key: before > after`.
    fn changes(before: &str, after: &str) -> Vec<String> {
        let described = described_keys(DESCRIBED);
        let difference = difference(Revision(7), &config(before), &config(after), &described);
        assert_eq!((difference.from, difference.more), (Revision(7), 0));
        let text = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let changes = difference.changes.into_iter();
        changes
            .map(|change| format!("{}: {} > {}", change.key, text(change.before), text(change.after)))
            .collect()
    }

    #[test]
    fn keys_that_were_added_changed_and_removed_are_listed() {
        assert_eq!(
            changes(
                r#"{"topic":"a","tasks.max":"1","url":"x","transforms.t.type":"a.Mask"}"#,
                r#"{"tasks.max":"3","topic":"a","url":null}"#
            ),
            [
                "tasks.max: 1 > 3",
                "url: x > null",
                "transforms.t.type: a.Mask > -"
            ]
        );
        assert_eq!(
            changes(r#"{"topic":"a","url":"x"}"#, r#"{"url":"x","topic":"a"}"#),
            [""; 0]
        );
    }

    #[test]
    fn changed_secrets_are_listed_with_hidden_values() {
        assert_eq!(
            changes(
                r#"{"pin":"1234","db.token":"s3cret","url":"jdbc:x://u:s3cret@h","undefined":"s3cret"}"#,
                r#"{"pin":"9876","db.token":"s3cret2","url":"jdbc:x://h","undefined":"s3cret2"}"#
            ),
            [
                "pin: [hidden] > [hidden]",
                "db.token: [hidden] > [hidden]",
                "url: [hidden] > jdbc:x://h",
                "undefined: [hidden] > [hidden]",
            ]
        );
    }

    #[test]
    fn removed_client_override_is_shown_or_hidden_by_key_name() {
        assert_eq!(
            changes(
                r#"{"consumer.override.max.poll.records":"9","admin.override.ssl.truststore.certificates":"x"}"#,
                "{}"
            ),
            [
                "consumer.override.max.poll.records: 9 > -",
                "admin.override.ssl.truststore.certificates: [hidden] > -"
            ]
        );
    }

    #[test]
    fn a_removed_rate_limit_is_shown() {
        assert_eq!(
            changes(r#"{"record.rate.limit":"9","byte.rate.limit":"8"}"#, "{}"),
            ["record.rate.limit: 9 > -", "byte.rate.limit: 8 > -"]
        );
    }

    #[test]
    fn url_value_is_truncated_after_its_host() {
        assert_eq!(
            changes(
                r#"{"url":"https://h/hook/s3cret"}"#,
                r#"{"url":"http://h:1?code=s3cret"}"#
            ),
            ["url: https://h/… > http://h:1?…"]
        );
        assert_eq!(
            changes(
                r#"{"url":" https://h/hook/s3cret"}"#,
                r#"{"url":"HTTPS://h/hook/s3cret"}"#
            ),
            ["url:  https://h/… > HTTPS://h/…"]
        );
    }

    #[test]
    fn config_provider_reference_is_shown_only_if_it_is_the_whole_value() {
        assert_eq!(
            changes(r#"{"pin":"1234"}"#, r#"{"pin":"${file:/run/secrets:pin}"}"#),
            ["pin: [hidden] > ${file:/run/secrets:pin}"]
        );
        assert_eq!(
            changes(r#"{"pin":"${a:b}x"}"#, r#"{"pin":"${a:b}-${c:d}"}"#),
            ["pin: [hidden] > [hidden]"]
        );
    }

    #[test]
    fn diff_truncates_long_values_and_counts_excess_keys() {
        let keys: Vec<String> = (0..1_000).map(|number| format!("key-{number}")).collect();
        let described = keys.iter().map(|key| (key.clone(), true)).collect();
        let long: ConnectorConfig = keys.iter().map(|key| (key.as_str(), "ü".repeat(500))).collect();
        let difference = difference(Revision(1), &ConnectorConfig::new(), &long, &described);
        let listed = difference.changes.len();
        assert!((10..30).contains(&listed), "{listed}");
        assert_eq!(listed + difference.more as usize, 1_000);
        assert_eq!(difference.changes[0].after, Some("ü".repeat(100) + "…"));
    }
}
