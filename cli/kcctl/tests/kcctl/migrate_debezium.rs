//! `migrate` adds `debezium.version` to Towpath's copy of a configuration, and only there.

use serde_json::{Value, json};

use crate::kcctl::{Kcctl, Output};
use crate::rest_server::RestServer;

const SOURCE: &str = "io.debezium.connector.postgresql.PostgresConnector";
const UNWRAP: &str = "io.debezium.transforms.ExtractNewRecordState";
const PLUGINS: &str = "GET /connector-plugins?connectorsOnly=false";

/// A cluster with the connector `a`, which reports the given states in sequence.
fn server(towpath_version: Option<&str>, config: &Value, states: &[Value]) -> RestServer {
    let server = RestServer::start();
    let get = |path: &str, body: Value| {
        server.answer(&format!("GET {path}"), 200, &body.to_string());
    };
    get(
        "/",
        json!({"version": "4.3.1", "kafka_cluster_id": "k", "towpath_version": towpath_version}),
    );
    get("/connectors", json!(["a"]));
    get("/connectors/a/offsets", json!({"offsets": []}));
    let connector = json!({"name": "a", "type": "sink", "config": config});
    server.answer("PUT /connectors/a/config", 200, &connector.to_string());
    get("/connectors/a", connector);
    for state in states {
        get("/connectors/a/status", json!({"name": "a", "connector": state}));
    }
    let class = config["connector.class"].as_str().unwrap();
    server.answer(
        &format!("PUT /connector-plugins/{class}/config/validate"),
        200,
        r#"{"error_count": 0}"#,
    );
    server
        .answer("PUT /connectors/a/stop", 204, "")
        .answer("PUT /connectors/a/resume", 202, "");
    server
}

fn states(states: &[&str]) -> Vec<Value> {
    states.iter().map(|state| json!({"state": state})).collect()
}

fn migrate(connect: &RestServer, towpath: &RestServer, args: &[&str]) -> Output {
    let kcctl = Kcctl::for_server(towpath);
    let (url, journal) = (connect.url(), kcctl.home("journal"));
    let scope = ["--connect", &url, "--journal", journal.to_str().unwrap()];
    kcctl.run(&[&["migrate"], args, &scope].concat())
}

fn plugins() -> String {
    let plugin = |class, version| json!({"class": class, "type": "source", "version": version});
    let mysql = plugin("io.debezium.connector.mysql.MySqlConnector", "3.2.7.Final");
    json!([
        plugin(SOURCE, "3.0.8.Final"),
        mysql,
        plugin(UNWRAP, "2.5.4.Final")
    ])
    .to_string()
}

#[test]
fn plan_shows_the_debezium_version_of_the_connector_or_its_smt() {
    let sink = json!({"connector.class": "Sink", "transforms": "x, row", "transforms.row.type": UNWRAP});
    let source = json!({"connector.class": SOURCE});
    for (config, running, expected) in [
        (&source, json!("3.1.3.Final"), Some("3.1.3.Final")),
        (&source, Value::Null, Some("3.0.8.Final")),
        (
            &json!({"connector.class": "MySql"}),
            Value::Null,
            Some("3.2.7.Final"),
        ),
        (
            &json!({"connector.class": "MariaDbConnector"}),
            json!("3.1.3.Final"),
            Some("3.1.3.Final"),
        ),
        (&sink, json!("10.0"), Some("2.5.4.Final")),
        (
            &json!({"connector.class": SOURCE, "debezium.version": "3.2"}),
            Value::Null,
            None,
        ),
        (&json!({"connector.class": "Sink"}), Value::Null, None),
    ] {
        let connect = server(None, config, &[json!({"state": "RUNNING", "version": running})]);
        connect.answer(PLUGINS, 200, &plugins());
        let towpath = server(Some("0.1.0"), config, &states(&["STOPPED"]));
        let plan = migrate(&connect, &towpath, &["plan", "--verbose"]);
        let shown = plan.stdout.split("`debezium.version` is set to `").nth(1);
        let shown = shown.and_then(|rest| rest.split('`').next());
        assert_eq!((plan.code, shown), (0, expected), "{plan:?}");
    }
}

#[test]
fn source_with_an_unknown_debezium_version_cannot_be_migrated() {
    let config = json!({"connector.class": SOURCE});
    let connect = server(None, &config, &states(&["RUNNING"]));
    connect.answer(PLUGINS, 200, "[]");
    let towpath = server(Some("0.1.0"), &config, &states(&["STOPPED"]));
    let output = migrate(&connect, &towpath, &["run"]);
    assert!(
        output.code == 1 && output.stderr.contains("set `debezium.version`"),
        "{output:?}"
    );
    assert_eq!([connect.changes(), towpath.changes()].concat(), [""; 0]);
}

#[test]
fn debezium_version_is_added_on_migration_and_omitted_on_rollback() {
    let (leaving, arriving) = (
        states(&["RUNNING", "RUNNING", "STOPPED"]),
        states(&["STOPPED", "STOPPED", "RUNNING"]),
    );
    let config = json!({"connector.class": SOURCE});
    let with_key = json!({"connector.class": SOURCE, "debezium.version": "3.0.8.Final"});

    let connect = server(None, &config, &leaving);
    connect.answer(PLUGINS, 200, &plugins());
    let towpath = server(Some("0.1.0"), &config, &arriving);
    let output = migrate(&connect, &towpath, &["run", "--watch=1ms"]);
    assert!(
        output.code == 0 && output.stdout.contains("run `kcctl verify a`"),
        "{output:?}"
    );
    let put = towpath
        .asked()
        .into_iter()
        .find(|asked| asked.request == "PUT /connectors/a/config");
    assert_eq!(
        serde_json::from_str::<Value>(&put.unwrap().body).unwrap(),
        with_key
    );

    let connect = server(None, &config, &arriving);
    let towpath = server(Some("0.1.0"), &with_key, &leaving[1..]);
    let output = migrate(&connect, &towpath, &["rollback", "--watch=1ms"]);
    assert!(
        output.code == 0 && !output.stdout.contains("kcctl verify"),
        "{output:?}"
    );
    assert_eq!(
        connect.changes(),
        ["PUT /connectors/a/stop", "PUT /connectors/a/resume"]
    );
}

#[test]
fn verification_is_not_advised_for_a_source_that_may_omit_rows() {
    for (key, value) in [
        ("transforms", "outbox"),
        ("snapshot.mode", "no_data"),
        ("skipped.operations", "t,d"),
    ] {
        let config = json!({"connector.class": SOURCE, "debezium.version": "3.7", key: value});
        let connect = server(None, &config, &states(&["RUNNING", "STOPPED"]));
        let towpath = server(
            Some("0.1.0"),
            &config,
            &states(&["STOPPED", "STOPPED", "RUNNING"]),
        );

        let output = migrate(&connect, &towpath, &["run", "--watch=1ms"]);

        assert!(
            output.code == 0 && !output.stdout.contains("kcctl verify"),
            "{output:?}"
        );
    }
}
