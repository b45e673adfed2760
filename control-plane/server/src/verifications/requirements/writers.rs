//! Finds other writers of a verified table's topic or target, whose rows a repair would delete as extra.
//!
//! It reads only configurations and active topics, so that it also covers stopped and Java sinks, and needs no other
//! connector's credentials. A setting that it cannot evaluate, such as a custom router, is assumed to produce any name.
//! The `aliases` module checks the sinks that have other addresses.

use std::collections::BTreeSet;

use towpath_java_regex::Pattern;
use towpath_state::{ClusterState, Connector};
use towpath_types::database_url::{DatabaseUrl, Server};
use towpath_types::debezium::topics::without_hash;
use towpath_types::{ConnectorConfig, ConnectorKind, TargetState};
use towpath_wire::v1::TableVerification;

use crate::transforms::may_rename_topic;

const CONSEQUENCE: &str = "which count as extra, so none was deleted; delete the stale rows yourself, or remove that \
                           connector if its rows are not needed";
/// Stands for unknown text in a name.
const ANY: &str = "*";
/// The keys of the JDBC and search sinks that name a target, by precedence.
const MAPPING_KEYS: [&str; 4] = [
    "topics.to.tables.mapping",
    "topic.to.external.resource.mapping",
    "topic.to.existing.resource.mapping",
    "topic.index.map",
];
const FORMAT_KEYS: [&str; 3] = [
    "collection.name.format",
    "table.name.format",
    "change.events.index.format",
];

/// Where a sink writes.
#[derive(Default)]
struct Destination {
    /// Each server, with the path under which a proxy serves a search engine.
    servers: BTreeSet<(Server, String)>,
    /// The PostgreSQL database.
    database: String,
    /// The schema or MySQL database of an unqualified table. `None` for a search engine.
    container: Option<String>,
}

/// A sink that may write a table or index with the target's name, at another address.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::verifications) struct Namesake {
    pub(super) sink: String,
    pub(super) target: String,
    /// The containers of the target, and of the other sink's table.
    pub(super) containers: [Container; 2],
}

/// The schema or MySQL database in the name of a table.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Container {
    Default,
    /// The name, in lower case.
    Named(String),
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
enum Overlap {
    SameAddress,
    OtherAddress([Container; 2]),
}

/// Fails if another connector writes to the topic or target of table `name`, whose extra keys are to be deleted.
/// Returns the sinks that may write the same target through another address. `tables` are the verification's tables.
/// The error names no other connector, because the caller may not be allowed to view it.
pub(in crate::verifications) fn check_sole_writer(
    state: &ClusterState,
    source: &str,
    sink: Option<&str>,
    tables: &[TableVerification],
    name: &str,
) -> Result<Vec<Namesake>, String> {
    let mut namesakes = Vec::new();
    let table = tables.iter().find(|table| table.table == name);
    let (TableVerification { topic, target, .. }, own) = table
        .zip(state.connector(source))
        .ok_or("the table is not part of the verification")?;
    let own_sink = sink
        .and_then(|sink| state.connector(sink))
        .filter(|_| !target.is_empty());

    for other_name in state.list().filter(|other| other.as_str() != source) {
        let Some(other) = state.connector(other_name.as_str()) else {
            continue;
        };
        let is_own_sink = sink == Some(other_name.as_str());

        let is_foreign = |read: &&str| {
            let is_own = || own.topics.contains(*read) || tables.iter().any(|table| table.topic == *read);
            read != topic && !(is_own_sink && is_own())
        };
        if other.kind == ConnectorKind::Source {
            if other.topics.contains(topic) && !is_predecessor(other, own) {
                return Err(format!(
                    "topic \"{topic}\" also has the records of another source, {CONSEQUENCE}"
                ));
            }
            continue;
        }

        for read in topics_of(other).filter(is_foreign) {
            match own_sink.and_then(|sink| overlap(&other.config, read, &sink.config, target)) {
                Some(Overlap::SameAddress) => {
                    return Err(shared_target_error(
                        target,
                        if is_own_sink { "source" } else { "sink" },
                    ));
                }
                Some(Overlap::OtherAddress(containers)) => namesakes.push(Namesake {
                    sink: other_name.to_string(),
                    target: target.clone(),
                    containers,
                }),
                None => {}
            }
        }
    }

    namesakes.dedup();
    Ok(namesakes)
}

pub(super) fn shared_target_error(target: &str, writer: &str) -> String {
    format!("\"{target}\" may also have the rows of another {writer}, {CONSEQUENCE}")
}

/// Whether `own` has taken over from `other`, in which case both connectors' records come from the same tables.
fn is_predecessor(other: &Connector, own: &Connector) -> bool {
    let keys = [
        "topic.prefix",
        "database.hostname",
        "database.port",
        "database.dbname",
    ];
    other.target == TargetState::Stopped
        && value(&other.config, "run.schedule").is_none()
        && keys
            .iter()
            .all(|key| value(&other.config, key) == value(&own.config, key))
}

fn topics_of(sink: &Connector) -> impl Iterator<Item = &str> {
    list(&sink.config, "topics").chain(sink.topics.iter().map(String::as_str))
}

/// Returns `None` unless the sink `other` may write the records of `topic` to the table or index `target` of the sink `own`.
fn overlap(other: &ConnectorConfig, topic: &str, own: &ConnectorConfig, target: &str) -> Option<Overlap> {
    let (there, here) = Destination::from_config(other).zip(Destination::from_config(own))?;
    let name = target_of(other, topic);
    let mut parts = there.qualify(&name).into_iter().zip(here.qualify(target));
    if !parts.all(|(pattern, part)| part == ANY || may_equal(pattern, part)) {
        return None;
    }
    if there.servers.is_disjoint(&here.servers) {
        return Some(Overlap::OtherAddress([
            here.container_in(target),
            there.container_in(&name),
        ]));
    }
    (there.database == here.database).then_some(Overlap::SameAddress)
}

impl Destination {
    /// Returns `None` unless the sink writes to a database or a search engine.
    fn from_config(config: &ConnectorConfig) -> Option<Self> {
        let url = value(config, "connection.url")?;
        let address = url.split_once('?').map_or(url, |(address, _)| address);
        let is_jdbc = class(config).contains("jdbc");
        if address.contains("${") {
            return Some(Self {
                // The server is unknown, so only the same text counts as the same address.
                servers: BTreeSet::from([(Server::new("", 0), address.to_owned())]),
                container: is_jdbc.then(|| ANY.to_owned()),
                ..Self::default()
            });
        }

        let Some(url) = DatabaseUrl::parse(url).filter(|_| is_jdbc) else {
            return Some(Self {
                servers: address.split(',').map(server_and_path).collect(),
                container: is_jdbc.then(String::new),
                ..Self::default()
            });
        };

        let (port, database, container) = if url.scheme.ends_with("postgresql") {
            let schemas = url
                .query
                .split('&')
                .find_map(|pair| pair.strip_prefix("currentSchema="));
            let schemas = schemas
                .or(value(config, "connection.currentSchema"))
                .unwrap_or("public");
            let is_unknown = schemas.contains([',', '%', '$']);
            (5432, url.path, if is_unknown { ANY } else { schemas })
        } else {
            (3306, "", url.path)
        };

        Some(Self {
            servers: url.servers(port).map(|server| (server, String::new())).collect(),
            database: database.to_owned(),
            container: Some(container.to_owned()),
        })
    }

    fn container_in(&self, name: &str) -> Container {
        // Topic names replace all other characters, so treat a container name that has one as unknown.
        let is_plain = |text: &str| {
            text.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        };
        match name.rsplit('.').nth(1) {
            Some(container) if self.container.is_some() && is_plain(container) => {
                Container::Named(container.to_lowercase())
            }
            None if !name.starts_with(ANY) => Container::Default,
            Some(_) | None => Container::Unknown,
        }
    }

    /// Returns the container and the table.
    fn qualify<'a>(&'a self, name: &'a str) -> [&'a str; 2] {
        let Some(default) = self.container.as_deref() else {
            return ["", name];
        };
        let mut parts = name.rsplit('.');
        let table = parts.next().unwrap_or_default();
        [
            parts
                .next()
                .unwrap_or(if name.starts_with(ANY) { ANY } else { default }),
            table,
        ]
    }
}

/// Parses an HTTP URL. For an address without `://`, such as the JDBC URL of a file, only the last segment is compared.
fn server_and_path(address: &str) -> (Server, String) {
    let address = address.trim().trim_end_matches('/');
    let Some(url) = DatabaseUrl::parse(address) else {
        let name = address.rsplit(['/', '@']).next().unwrap_or_default();
        return (Server::new(name, 80), String::new());
    };
    let port = if url.scheme == "https" { 443 } else { 80 };
    (Server::new(url.hosts, port), url.path.to_owned())
}

/// The name of a topic's table or index, in which [`ANY`] stands for the unknown parts.
fn target_of(config: &ConnectorConfig, topic: &str) -> String {
    let mut routed = route(config, topic).unwrap_or_else(|| ANY.to_owned());
    let mut mappings = MAPPING_KEYS
        .iter()
        .flat_map(|key| list(config, key))
        .filter_map(|entry| entry.split_once(':'));
    if let Some((_, name)) = mappings.find(|(from, _)| from.trim() == routed) {
        return name.trim().to_owned();
    }

    if class(config).starts_with("io.debezium.") || value(config, "table.name.normalize") == Some("true") {
        routed = routed.replace('.', "_");
    }

    // A CDC topic is `PREFIX.SCHEMA.TABLE`.
    let (schema, table) = match without_hash(topic).split('.').collect::<Vec<_>>()[..] {
        [.., _, schema, table] => (schema, table),
        _ => (ANY, ANY),
    };
    let format = FORMAT_KEYS
        .iter()
        .find_map(|key| value(config, key))
        .unwrap_or("${topic}")
        .replace(['"', '`'], "");

    let mut pieces = format.split("${");
    let mut name = pieces.next().unwrap_or_default().to_owned();
    for (placeholder, after) in pieces.filter_map(|piece| piece.split_once('}')) {
        name += match placeholder {
            "topic" => &routed,
            "source.schema" => schema,
            "source.table" => table,
            _ => ANY,
        };
        name += after;
    }
    name
}

/// The topic after the sink's transforms, if their settings determine it.
fn route(config: &ConnectorConfig, topic: &str) -> Option<String> {
    list(config, "transforms").try_fold(topic.to_owned(), |topic, alias| {
        let setting = |key: &str| value(config, &format!("transforms.{alias}.{key}"));
        let class = setting("type")?;
        if class.ends_with("RegexRouter") && setting("predicate").is_none() {
            let pattern = Pattern::compile(setting("regex")?).ok()?;
            return Some(
                pattern
                    .replace_full_match(&topic, setting("replacement")?)
                    .ok()?
                    .unwrap_or(topic),
            );
        }
        (!may_rename_topic(config, alias)).then_some(topic)
    })
}

/// Whether `name` may match `pattern`, ignoring case and the characters that topics and sinks replace.
fn may_equal(pattern: &str, name: &str) -> bool {
    let fold = |text: &str| {
        text.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
            .to_ascii_lowercase()
    };
    let name = fold(name);
    match pattern.split_once(ANY).zip(pattern.rsplit_once(ANY)) {
        Some(((start, _), (_, end))) => name.starts_with(&fold(start)) && name.ends_with(&fold(end)),
        None => name == fold(pattern),
    }
}

fn class(config: &ConnectorConfig) -> String {
    value(config, "connector.class")
        .unwrap_or_default()
        .to_lowercase()
}

fn value<'a>(config: &'a ConnectorConfig, key: &str) -> Option<&'a str> {
    config.get(key).map(str::trim).filter(|value| !value.is_empty())
}

fn list<'a>(config: &'a ConnectorConfig, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    value(config, key)
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sink(settings: &str) -> ConnectorConfig {
        let all =
            format!("connector.class=JdbcSink connection.url=jdbc:postgresql://localhost/copy {settings}");
        all.split(' ').filter_map(|pair| pair.split_once('=')).collect()
    }

    fn may_write(other: &ConnectorConfig, topic: &str, own: &ConnectorConfig, target: &str) -> bool {
        overlap(other, topic, own, target) == Some(Overlap::SameAddress)
    }

    #[test]
    fn table_is_shared_only_by_a_sink_that_may_have_its_database_and_name() {
        let router = "transforms=r transforms.r.type=RegexRouter transforms.r.regex=eu-(.*) transforms.r.replacement=$1";
        let copy = "table.name.format=${source.schema}.${source.table}";
        for (settings, topic, is_shared) in [
            ("", "orders", true),
            ("", "users", false),
            ("table.name.format=Orders", "users", true),
            ("topics.to.tables.mapping=users:orders", "users", true),
            (copy, "eu.public.orders", true),
            (copy, "eu.sales.orders", false),
            (router, "eu-orders", true),
            (router, "eu-users", false),
            ("transforms=r transforms.r.type=com.example.Own", "users", true),
            (
                "transforms=r transforms.r.type=Compute transforms.r.set.topic=key.table",
                "users",
                true,
            ),
            (
                "transforms=r transforms.r.type=Compute transforms.r.set.value.a=1",
                "users",
                false,
            ),
            (
                "transforms=r transforms.r.type=com.example.Own table.name.format=eu_${topic}",
                "users",
                false,
            ),
            (
                "connection.url=jdbc:postgresql://a,127.0.0.1:5432/copy?ssl=true",
                "orders",
                true,
            ),
            (
                "connection.url=jdbc:postgresql://localhost/other",
                "orders",
                false,
            ),
            ("connection.url=jdbc:postgresql://other/copy", "orders", false),
            (
                "connection.url=jdbc:postgresql://localhost/copy?currentSchema=eu",
                "orders",
                false,
            ),
        ] {
            assert_eq!(
                may_write(&sink(settings), topic, &sink(""), "public.orders"),
                is_shared,
                "{settings} {topic}"
            );
        }
    }

    #[test]
    fn url_references_that_differ_leave_the_decision_to_the_servers() {
        let [a, b] = ["connection.url=${env:A}", "connection.url=${env:B}"].map(sink);
        assert!(may_write(&a, "orders", &a, "public.orders"));
        let containers = [Container::Named("public".to_owned()), Container::Default];
        assert_eq!(
            overlap(&b, "orders", &a, "public.orders"),
            Some(Overlap::OtherAddress(containers))
        );
        assert_eq!(overlap(&b, "users", &a, "public.orders"), None);
    }

    #[test]
    fn index_is_shared_only_under_its_whole_name() {
        let [one, both] = ["http://b:9200/", "http://a:9200,http://b:9200"]
            .map(|url| sink(&format!("connector.class=ElasticsearchSink connection.url={url}")));
        assert!(may_write(&both, "EU.public.orders", &one, "eu.public.orders"));
        assert!(!may_write(&both, "us.public.orders", &one, "eu.public.orders"));
    }
}
