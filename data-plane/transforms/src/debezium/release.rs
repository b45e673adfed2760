//! The Debezium release whose defaults a transform uses. The runtime copies `debezium.version` from the connector.

use towpath_connect::{ConfigMap, Value};

/// Returns whether the release is older than `major.minor`, or `None` if the connector names no release.
pub(super) fn is_before(config: &ConfigMap, major: u16, minor: u16) -> Option<bool> {
    is_version_before(config.get("debezium.version")?, major, minor)
}

/// Like [`is_before`], for the release that wrote a change event with this `source` block.
pub(super) fn is_source_before(source: &Value, major: u16, minor: u16) -> Option<bool> {
    let version = source.as_struct()?.get("version").ok()?.as_str()?;
    is_version_before(version, major, minor)
}

fn is_version_before(version: &str, major: u16, minor: u16) -> Option<bool> {
    let mut numbers = version.trim().split('.').map(str::parse::<u16>);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?) < (major, minor))
}

/// Returns whether the connector names a release that is older than this patch release. A name such as `3.0` means the
/// last patch release.
pub(super) fn is_before_patch(config: &ConfigMap, (major, minor, patch): (u16, u16, u16)) -> bool {
    let version = config.get("debezium.version").unwrap_or_default().trim();
    let named = version
        .split('.')
        .nth(2)
        .and_then(|number| number.parse::<u16>().ok());
    let is_earlier_patch = named.is_some_and(|named| named < patch);
    is_before(config, major, minor + u16::from(is_earlier_patch)) == Some(true)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use towpath_connect::transform::RecordOrigin;
    use towpath_connect::{ConfigMap, ConnectRecord, Result, Value};

    use crate::tests::{Text, transform};

    /// Applies a transform to the change event of a row whose `note` is null and has the default `none`.
    fn apply(class: &str, config: &[(&str, &str)], op: &str) -> Result<Option<ConnectRecord>> {
        apply_from("3.7.1.Final", class, config, op)
    }

    /// Like [`apply`], for an event with this `source.version`.
    fn apply_from(
        version: &str,
        class: &str,
        config: &[(&str, &str)],
        op: &str,
    ) -> Result<Option<ConnectRecord>> {
        let text = |name: &str| json!({"field": name, "type": "string", "optional": true});
        let mut note = text("note");
        note["default"] = json!("none");

        let columns = json!([
            text("id"),
            text("aggregatetype"),
            text("aggregateid"),
            text("payload"),
            note
        ]);
        let row = |name| json!({"field": name, "type": "struct", "optional": true, "fields": columns});
        let source = json!({"field": "source", "type": "struct", "fields": [text("version")]});
        let fields =
            json!([row("before"), row("after"), source, text("op"), {"field": "ts_ms", "type": "int64"}]);
        let schema = json!({"type": "struct", "name": "t.Envelope", "fields": fields});

        let row = json!({"id": "1", "aggregatetype": "a", "aggregateid": "1", "payload": "{}", "note": null});
        let (before, after) = if op == "d" {
            (row, Json::Null)
        } else {
            (Json::Null, row)
        };
        let event =
            json!({"before": before, "after": after, "source": {"version": version}, "op": op, "ts_ms": 1});
        let record = Text::new(json!({"event": schema})).record(&json!({"value": ["event", event]}));

        let config: ConfigMap = config.iter().copied().collect();
        transform(&format!("io.debezium.transforms.{class}"), &config)?.apply(record, RecordOrigin::Source)
    }

    #[test]
    fn delete_handling_default_and_legacy_keys_change_in_version_3_2() {
        let mode = "delete.tombstone.handling.mode";
        let old_mode = "delete.handling.mode";
        for (version, setting, is_kept) in [
            ("", None, true),
            ("3.1.3.Final", None, false),
            ("3.2", None, true),
            ("2.7", Some((mode, "tombstone")), true),
            ("2.7", Some((old_mode, "none")), true),
            ("", Some((old_mode, "drop")), false),
            ("3.2", Some((old_mode, "drop")), true),
        ] {
            let mut config = vec![("debezium.version", version)];
            config.extend(setting);
            let made = apply("ExtractNewRecordState", &config, "d").unwrap();
            assert_eq!(made.is_some(), is_kept, "{config:?}");
        }
    }

    #[test]
    fn the_release_in_the_event_decides_deletes_unless_a_key_does() {
        for (version, setting, is_kept) in [
            ("1.9.7.Final", None, false),
            ("3.1.3.Final", None, false),
            ("3.2.0.Final", None, true),
            ("3.10.0.Final", None, true),
            ("unknown", None, true),
            (
                "2.7.4.Final",
                Some(("delete.tombstone.handling.mode", "tombstone")),
                true,
            ),
            ("2.7.4.Final", Some(("delete.handling.mode", "none")), true),
            ("2.7.4.Final", Some(("debezium.version", "3.2")), true),
        ] {
            let made = apply_from(version, "ExtractNewRecordState", setting.as_slice(), "d").unwrap();
            assert_eq!(made.is_some(), is_kept, "{version} {setting:?}");
        }
        assert!(
            apply_from("2.7.4.Final", "ExtractNewRecordState", &[], "c")
                .unwrap()
                .is_some()
        );
    }

    #[test]
    fn routing_keeps_a_null_that_old_releases_replace_with_its_default() {
        for version in ["3.4", "3.5", ""] {
            let config = [
                ("debezium.version", version),
                ("topic.regex", "t"),
                ("topic.replacement", "u"),
            ];
            let made = apply("ByLogicalTableRouter", &config, "c").unwrap().unwrap();
            let after = &made.value.as_struct().unwrap().values()[1];
            assert_eq!(after.as_struct().unwrap().values()[4], Value::Null, "{version}");
        }
    }

    #[test]
    fn the_outbox_router_reads_the_old_key_for_missing_columns_before_3_6() {
        for (version, is_ignored) in [("3.5", true), ("3.6", false), ("", false)] {
            let config = [
                ("debezium.version", version),
                ("table.fields.additional.placement", "absent:header"),
                ("table.fields.additional.error.on.missing", "false"),
            ];
            let made = apply("outbox.EventRouter", &config, "c");
            assert_eq!(made.is_ok(), is_ignored, "{version}: {made:?}");
        }
    }
}
