//! Rebuilds the URLs of a pipeline's ends from its configurations, without credentials or parameters.

use towpath_pipelines::encoded_host;
use towpath_pipelines::members::Members;
use towpath_state::ClusterState;
use towpath_types::ConnectorConfig;
use towpath_types::copy::DEFAULT_SCHEMA;
use towpath_types::database_url::{DatabaseUrl, file_path};
use towpath_types::debezium::native_connector;
use towpath_types::target::{URL, is_search_sink};

const POSTGRES: &str = "postgresql";

/// The scheme, and what follows `://`.
pub(super) type Url = (String, String);

/// Returns the schema that applies to a table name without a schema. MySQL's source does not store the database of its
/// URL, so in the default format the result is the only database that the table filter names.
pub(crate) fn default_schema(state: &ClusterState, members: &Members) -> Option<String> {
    let source = &state.connector(&members.source)?.config;
    let mut sinks = members.sinks.iter().filter_map(|sink| state.connector(sink));
    match sinks.find_map(|sink| sink.config.get(DEFAULT_SCHEMA)) {
        Some(schema) => Some(schema.trim().to_owned()),
        None if source_scheme(source) == POSTGRES => Some("public".to_owned()),
        None => towpath_pipelines::only_schema(source),
    }
}

pub(super) fn source(config: &ConnectorConfig, schema: Option<&str>) -> Url {
    let scheme = source_scheme(config);
    let (port, database) = match scheme {
        POSTGRES => ("5432", config.get("database.dbname")),
        _ => ("3306", schema),
    };
    let parts = [
        config.get("database.hostname"),
        config.get("database.port").or(Some(port)),
        database,
    ];
    let [host, port, database] = parts.map(|part| part.unwrap_or_default().trim());
    let host = encoded_host(host);
    (
        scheme.to_owned(),
        without_secrets(&format!("{host}:{port}/{database}")).to_owned(),
    )
}

pub(super) fn target(config: &ConnectorConfig) -> Url {
    let (scheme, place) = known_target(config).unwrap_or(("unknown", String::new()));
    (scheme.to_owned(), place)
}

fn known_target(config: &ConnectorConfig) -> Option<(&str, String)> {
    let value = |key| config.get(key).unwrap_or_default().trim();
    let url = DatabaseUrl::parse(value(URL))?;
    let place = without_secrets(url.rest);

    if !is_search_sink(config) {
        // A declared target stores the URL of `--to`, whereas a JDBC URL or a reference has a colon in its scheme.
        if config.is_ordered_copy() && !url.scheme.contains(':') {
            return Some((url.scheme, file_path(value(URL)).unwrap_or(place).to_owned()));
        }
        let mut engines = [POSTGRES, "mysql", "mariadb"].into_iter();
        let engine = engines.find(|engine| url.scheme.contains(engine))?;
        return Some((engine, place.to_owned()));
    }

    let is_opensearch = value("connector.class").to_lowercase().contains("opensearch");
    let scheme = match (url.scheme, is_opensearch) {
        ("http", false) => "elasticsearch",
        ("https", false) => "elasticsearch+https",
        ("http", true) => "opensearch",
        ("https", true) => "opensearch+https",
        _ => return None,
    };

    let format = value("change.events.index.format");
    let prefix = config.get("copy.index.prefix").or(format.split("${").next());
    let url = format!("{}/{}", place.trim_end_matches('/'), prefix.unwrap_or_default());
    Some((scheme, url.trim_end_matches('/').to_owned()))
}

fn source_scheme(config: &ConnectorConfig) -> &'static str {
    let class = config.get("connector.class").and_then(native_connector);
    class
        .and_then(|class| class.split('.').nth(3))
        .unwrap_or("unknown")
}

/// Removes the credentials and parameters. Returns nothing if a password with unencoded delimiters, or a host with
/// properties, makes that ambiguous.
fn without_secrets(text: &str) -> &str {
    let (place, parameters) = text.split_once(['?', ';', '#']).unwrap_or((text, ""));
    if parameters.contains('@') || place.contains('=') {
        return "";
    }
    place.rsplit('@').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_url_has_no_credentials_or_parameters() {
        for (written, shown) in [
            (
                "jdbc:postgresql://db:5432/copy?password=secret",
                "postgresql://db:5432/copy",
            ),
            ("jdbc:mysql://app:se/cr@et@db/copy", "mysql://db/copy"),
            ("jdbc:mysql://app:sec?ret@db/copy", "mysql://"),
            ("jdbc:mariadb://db/copy?password=sec@ret", "mariadb://"),
            ("jdbc:mysql://(host=db,password=secret)/copy", "mysql://"),
            (
                "https://app:secret@search:9200/",
                "elasticsearch+https://search:9200/shop-",
            ),
            ("${env:URL}", "unknown://"),
            ("sqlite:///data/a@b.db", "sqlite:///data/a@b.db"),
            ("http://app:secret@house:8123/db", "http://house:8123/db"),
        ] {
            let is_search = written.contains("search");
            let settings = [
                (
                    "connector.class",
                    if is_search { "Elasticsearch" } else { "Other" },
                ),
                ("copy.ordered", "true"),
                ("connection.url", written),
                ("change.events.index.format", "shop-${source.table}"),
            ];
            let (scheme, place) = target(&ConnectorConfig::from_iter(settings));
            assert_eq!(format!("{scheme}://{place}"), shown);
        }
    }
}
