//! Finds typing errors in `--set`, `--scratch` and `--ignore`. A shadow would otherwise run without the option, and its
//! verdict would be about another configuration than the user thinks.

use futures::future::join_all;
use towpath_types::{ConnectorConfig, spelling};
use towpath_wire::v1;

use super::Shadows;
use crate::api::{ApiError, ConfigWarning, WarningKind};
use crate::failure::{CommandError, MigrateError};
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// The fields of a result that can be followed by a path or a name.
const NESTED_FIELDS: [&str; 7] = [
    "key",
    "value",
    "key_schema",
    "value_schema",
    "header",
    "row",
    "table",
];
const PLAIN_FIELDS: [&str; 12] = [
    "missing",
    "extra",
    "order",
    "topic",
    "partition",
    "timestamp",
    "key_schema_id",
    "value_schema_id",
    "key_bytes",
    "value_bytes",
    "skipped",
    "rejected",
];

/// The result of validating one connector with the options.
struct Validated {
    request: v1::StartShadowRequest,
    unknown: Vec<ConfigWarning>,
}

/// Parses a value of `--ignore`.
pub(super) fn field(text: &str) -> Result<String, String> {
    let (first, is_valid) = match text.split_once('.') {
        Some((first, rest)) => (first, NESTED_FIELDS.contains(&first) && !rest.is_empty()),
        None => (
            text,
            NESTED_FIELDS.contains(&text) || PLAIN_FIELDS.contains(&text),
        ),
    };
    if is_valid {
        return Ok(text.to_owned());
    }

    let known = NESTED_FIELDS.into_iter().chain(PLAIN_FIELDS);
    let advice = match spelling::closest(first, known.clone()) {
        Some(meant) if meant != first => format!("did you mean `{meant}`?"),
        _ if known.clone().any(|field| field == first) => format!("to ignore all of it, write `{first}`"),
        _ => "write its whole name, such as `value.after.total`, `header.origin` or `row.total`".to_owned(),
    };
    Err(format!("a shadow has no such field; {advice}"))
}

/// Fails if a key of `--set` or `--scratch` is unknown to every connector that gets it. Warns if it is unknown to only
/// some, because connectors of different classes share the options.
pub(super) async fn check_keys(shadows: &Shadows<'_>, names: &[String]) -> Result<(), CommandError> {
    let args = shadows.args;
    if args.set.is_empty() && args.scratch.is_empty() {
        return Ok(());
    }

    let towpath = shadows.sides.towpath;
    let validate = async |name: &String| {
        // The shadow reports this error when it starts.
        let request = shadows.request(name).await.ok()?;
        let unknown = unknown_keys(towpath, &request).await.unwrap_or_else(|error| {
            let warning = format!("the keys for connector \"{name}\" were not checked: {error}");
            towpath.printer.warning(&sanitize_line(&warning));
            Vec::new()
        });
        Some(Validated { request, unknown })
    };
    let validated = join_all(names.iter().map(validate)).await;
    let all: Vec<_> = validated.iter().flatten().collect();
    let mut with_scratch = all.clone();
    with_scratch.retain(|connector| !connector.request.scratch.is_empty());

    let mut errors = Vec::new();
    for (option, settings, connectors) in [
        ("--set", &args.set, all),
        ("--scratch", &args.scratch, with_scratch),
    ] {
        for (key, _) in settings {
            let findings = connectors
                .iter()
                .filter_map(|connector| connector.finding(option, key));
            let findings: Vec<_> = findings.collect();
            if findings.len() == connectors.len() {
                errors.extend(findings.into_iter().next());
                continue;
            }
            for finding in findings {
                towpath.printer.warning(&finding);
            }
        }
    }

    if errors.is_empty() {
        Ok(())
    } else {
        Err(MigrateError::UnknownKeys(errors).into())
    }
}

async fn unknown_keys(
    towpath: &Session<'_>,
    request: &v1::StartShadowRequest,
) -> Result<Vec<ConfigWarning>, ApiError> {
    let config: ConnectorConfig = request.config.iter().chain(&request.scratch).collect();
    let class = config.get("connector.class").unwrap_or_default();
    let validate = async || towpath.cluster.validate(class, &config).await;

    let mut warnings = towpath.with_worker(validate).await?.warnings;
    warnings.retain(|warning| warning.kind == WarningKind::Unknown);
    Ok(warnings)
}

impl Validated {
    fn finding(&self, option: &str, key: &str) -> Option<String> {
        let warning = self.unknown.iter().find(|warning| warning.key == key)?;
        Some(sanitize_line(&format!(
            "`{option} {key}` for connector \"{}\": {}",
            self.request.connector, warning.message
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_field_must_be_one_that_a_result_can_have() {
        for name in [
            "skipped",
            "header",
            "value.after.at",
            "table.PRIMARY KEY",
            "key_schema_id",
        ] {
            assert_eq!(field(name).as_deref(), Ok(name));
        }
        for (name, advice) in [
            ("after.loaded_at", "write its whole name"),
            ("", "write its whole name"),
            ("headers.origin", "did you mean `header`?"),
            ("timestamps", "did you mean `timestamp`?"),
            ("topic.orders", "write `topic`"),
            ("value.", "write `value`"),
        ] {
            let error = field(name).unwrap_err();
            assert!(error.contains(advice), "{name}: {error}");
        }
    }
}
