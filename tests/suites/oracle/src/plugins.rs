//! The `plugins` test area, which compares Kafka Connect and Towpath with the same Java plugins on `plugin.path`. It
//! starts its own instances of both, so that Towpath runs only native plugins in the other test areas.

mod debezium;

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use tokio::net::TcpSocket;

use crate::Outcome;
use crate::areas::{self, Summary, table};
use crate::records::{Case, Mismatch, Runner, differences};
use crate::rest::{self, Difference, Script};
use crate::systems::{Environment, Jars, Request, Side, Systems};
use crate::validations::Validation;

/// The plugin names that `tests/services` uses.
const CONNECTORS: [&str; 6] = [
    "debezium-postgres",
    "debezium-mariadb",
    "debezium-jdbc",
    "mongodb",
    "iceberg",
    "mirror",
];
/// A placeholder for a local port on which nothing listens.
const CLOSED: &str = "{closed}";
const DEBEZIUM_VERSION: &str = "3.7.1.Final";
const JDBC_SINK_VERSION: &str = "3.1.2.Final";
const LIST: &str = "/connector-plugins?connectorsOnly=false";

pub(crate) async fn compare(environment: Environment) -> Outcome<Summary> {
    let environment = Environment {
        folder: environment.folder.join("with-jars"),
        jars: Some(Jars::fetch(&CONNECTORS).await?),
        registry: None,
        debezium: None,
        run: environment.run.wrapping_add(1),
        ..environment
    };
    let systems = Systems::start(environment).await?;
    let mut summary = lists(&systems).await?;

    // Bind without listening, so that connections are refused and no other process can take the port.
    let closed = TcpSocket::new_v4()?;
    closed.bind(([127, 0, 0, 1], 0).into())?;
    for script in requests(closed.local_addr()?.port())? {
        summary.cases += 1;
        summary.take(rest::run(&systems, &script).await?);
    }

    let cases = record_cases()?;
    let mut runner = Runner::new(&systems)?;
    debezium::compare(&mut runner, &mut summary).await?;
    let outcomes = runner.run(&cases).await?;
    for (case, outcomes) in cases.into_iter().zip(outcomes) {
        if outcomes[0].written.is_empty() {
            return Err(format!("\"{}\" compares no records: {:?}", case.note, outcomes[0]).into());
        }
        summary.cases += case.records.len();
        let differences = differences(&case, &outcomes);
        if !differences.is_empty() {
            summary.mismatches += 1;
            areas::show(&[Mismatch { case, differences }])?;
        }
    }
    Ok(summary)
}

/// Checks that, apart from Towpath's native plugins, both plugin lists have the same entries in the same order.
async fn lists(systems: &Systems) -> Outcome<Summary> {
    let native = towpath_worker::plugins();
    let is_native = |entry: &Json| {
        let is_same = |plugin: &towpath_connect::Plugin| {
            entry["class"] == plugin.class && entry["version"] == plugin.version
        };
        native.iter().any(is_same)
    };

    let list = async |side: Side| {
        let listed = systems.rest(side).get(LIST).await.unwrap_or_default();
        let entries = listed
            .as_array()
            .into_iter()
            .flatten()
            .filter(|entry| !is_native(entry));
        let lines = entries.map(|entry| format!("{} {} {}", entry["type"], entry["class"], entry["version"]));
        lines.collect::<Vec<_>>()
    };

    let java = list(Side::Java).await;
    let towpath = list(Side::Towpath).await;
    if java.is_empty() {
        return Err("Kafka Connect lists no plugins".into());
    }

    let mut summary = Summary {
        area: "plugins",
        cases: java.len(),
        mismatches: 0,
    };
    if java != towpath {
        summary.take(vec![Difference {
            request: Request::new("GET", LIST, None),
            what: format!(
                "Kafka Connect:\n{}\n Towpath:\n{}",
                java.join("\n"),
                towpath.join("\n")
            ),
        }]);
    }
    Ok(summary)
}

/// Builds requests for the table's validations and for their connectors' key definitions. MongoDB's connectors are also
/// created, which gets as far as their attempt to reach the server.
fn requests(closed_port: u16) -> Outcome<Vec<Script>> {
    let lines = include_str!("../cases/plugin-validations.jsonl").replace(CLOSED, &closed_port.to_string());
    let mut validations: Vec<Validation> = table(&lines)?;

    // This area compares the jars, so a class that is also native is asked for by the jar's version.
    let jar_version = |class: &str| {
        let version = if class.contains(".jdbc.") {
            JDBC_SINK_VERSION
        } else {
            DEBEZIUM_VERSION
        };
        class.starts_with("io.debezium.").then_some(version)
    };
    for case in &mut validations {
        if let Some(version) = jar_version(&case.plugin) {
            case.config
                .insert("connector.plugin.version".to_owned(), version.into());
        }
    }

    let classes: BTreeSet<&str> = validations.iter().map(|case| case.plugin.as_str()).collect();
    let keys = classes.iter().map(|class| {
        let version = jar_version(class).unwrap_or("latest");
        let path = format!("/connector-plugins/{class}/config?version={version}");
        Request::new("GET", &path, None)
    });
    let of_mongodb = validations
        .iter()
        .filter(|case| case.plugin.starts_with("com.mongodb."));
    let creations =
        of_mongodb.map(|case| Request::new("PUT", "/connectors/checked/config", Some(json!(case.config))));
    let others = keys.chain(creations).map(Script::from_request);

    Ok(validations
        .iter()
        .map(Validation::to_script)
        .chain(others)
        .collect())
}

/// Returns each case twice: with the native connector and with the Java one.
fn record_cases() -> Outcome<Vec<Case>> {
    let mut cases = Vec::new();
    for host in ["none", "shared"] {
        for mut case in table::<Case>(include_str!("../cases/plugin-records.jsonl"))? {
            case.config.insert("java.host".to_owned(), host.to_owned());
            cases.push(case);
        }
    }
    Ok(cases)
}
