//! What a repeated `towpath replicate` may change in its stored connectors, in addition to [`updates`](crate::compare::updates).
//! That command is the only owner of its settings, so it applies the changes that `kcctl replicate` leaves to the API:
//! new addresses, logins, and the keys of `--source-config` and `--sink-config`.

mod addresses;

use towpath_types::ConnectorConfig;
use towpath_types::copy::{CASTS, DEFAULT_SCHEMA, ORDERED, SOURCE};
use towpath_types::target::URL;

use crate::cluster::{Cluster, ClusterError, StoredConnectors};
use crate::compare::SOURCE_KEY;
use crate::parameters::is_password;
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Finding, Report};
use crate::searchable;
use crate::shaping::{RuleKind, TABLE_RULE_KEYS, split_casts};
use crate::tables::{EXCLUDE_LIST, INCLUDE_LIST};
use crate::targets::INDEX_PREFIX;

/// The keys that identify the pipeline, or whose options have their own rules for changes.
const FIXED_KEYS: [&str; 14] = [
    "name",
    "connector.class",
    "slot.name",
    "publication.name",
    "database.server.id",
    "copy.keep.dropped",
    ORDERED,
    SOURCE,
    SOURCE_KEY,
    CASTS,
    DEFAULT_SCHEMA,
    INDEX_PREFIX,
    INCLUDE_LIST,
    EXCLUDE_LIST,
];

/// The keys that say who logs in where, and how.
const LOGIN_KEYS: [&str; 8] = [
    "database.hostname",
    "database.port",
    "database.user",
    "database.wrapperPlugins",
    URL,
    "connection.user",
    "connection.username",
    "connection.wrapperPlugins",
];

/// Lets the request change the stored connectors. Reports an error if `--from` leads to another database.
pub(crate) async fn accept_changes(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    pipeline: &mut Pipeline,
    report: &mut Report,
) -> Result<(), ClusterError> {
    let Some(source) = stored.get(&pipeline.source.name) else {
        return Ok(());
    };
    if !cluster.is_command_line() {
        return Ok(());
    }

    merge(&mut pipeline.source, &source.config, "--source-config", report);
    report.hide_secrets(pipeline);
    addresses::follow(cluster, stored, pipeline, report).await?;

    for sink in &mut pipeline.sinks {
        if let Some(old) = stored.get(&sink.name) {
            merge(sink, &old.config, "--sink-config", report);
            keep_omitted_casts(sink, &old.config, report);
        }
    }
    report.hide_secrets(pipeline);
    Ok(())
}

/// Makes the connector's differences from `stored` changeable. A stored setting that the command omits is kept, because
/// it may be a limit or a filter that an earlier release has accepted through the API. An empty value removes it.
fn merge(wanted: &mut Connector, stored: &ConnectorConfig, option: &str, report: &mut Report) {
    // Never send a stored password to another server, or for another user.
    let has_other_login = LOGIN_KEYS.iter().any(|key| {
        let new = wanted.config.get(key);
        new.is_some() && new != stored.get(key)
    });

    for (key, value) in stored.iter().filter(|(key, _)| is_changeable(key)) {
        let Some(value) = value.filter(|_| !wanted.config.contains_key(key)) else {
            continue;
        };
        if has_other_login && (is_password(key) || is_from_url(key)) {
            wanted.changeable.insert(key.to_owned());
            continue;
        }

        wanted.config.insert(key, value);
        if !is_password(key) {
            let message = format!("`{key}` keeps its stored value, although this command does not set it");
            let fix = format!("to remove it, add `{option} {key}=`");
            report.warning(Finding::general(format!("{}: {message}", wanted.name)).with_fix(fix));
        }
    }

    for key in wanted.custom.iter().filter(|key| is_changeable(key)) {
        if wanted.config.get(key) == Some("") && stored.get(key) != Some("") {
            wanted.config.remove(key);
            wanted.changeable.insert(key.clone());
        }
    }

    // Passwords have their own rule, which keeps a config provider reference.
    let given = wanted
        .config
        .keys()
        .filter(|key| is_changeable(key) && !is_password(key));
    let given = given.filter(|key| wanted.custom.contains(*key) || is_from_url(key));
    let given: Vec<_> = given.map(str::to_owned).collect();
    wanted.changeable.extend(given);
}

/// Puts the stored cast rules that the command omits before its own, which therefore take precedence.
fn keep_omitted_casts(sink: &mut Connector, stored: &ConnectorConfig, report: &mut Report) {
    let given = sink.config.get(CASTS).unwrap_or_default();
    let given = split_casts(given);
    let mut omitted = split_casts(stored.get(CASTS).unwrap_or_default());
    // Target schemas share the setting, but the command replaces them.
    omitted.retain(|rule| !given.contains(rule) && !RuleKind::TargetSchema.is_rule(rule));
    if omitted.is_empty() {
        return;
    }

    let message = format!(
        "{}: the stored rules `{}` still apply, although this command omits them",
        sink.name,
        omitted.join(",")
    );
    let fix = "to override one, add a `--cast` for the same selector, such as `=keep` or `=park`";
    let all = [omitted, given].concat().join(",");
    sink.config.insert(CASTS, all);
    report.warning(Finding::general(message).with_fix(fix));
}

fn is_changeable(key: &str) -> bool {
    let is_rule =
        TABLE_RULE_KEYS.contains(&key) || key.starts_with("column.") || key.starts_with("copy.tables.");
    !is_rule && !FIXED_KEYS.contains(&key) && !searchable::KEYS.contains(&key)
}

fn is_from_url(key: &str) -> bool {
    ["database.", "connection.", "elastic.", "aws."]
        .iter()
        .any(|prefix| key.starts_with(prefix))
}
