//! Tests the transform `Compute` in running pipelines, and through the REST API.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_testkit::{Process, Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::news_database::merge;
use crate::programs::program;
use crate::rest::Rest;
use crate::sequence_load::unique_name;
use crate::sql::Connection;

const TIMEOUT: Duration = Duration::from_secs(90);
const COMPUTE: &str = "io.towpath.connect.transforms.Compute";

/// The table has the default replica identity. `notes` is not compressed, so its long values are TOAST values.
const ORDERS: &str = "
    CREATE EXTENSION pgcrypto;
    CREATE TABLE orders (
        id int PRIMARY KEY, net numeric(10, 2) NOT NULL, discount numeric(10, 2), name text, nickname text DEFAULT 'friend',
        email text, notes text, ssn text, created timestamp NOT NULL DEFAULT '2026-02-28 23:59:59.999999');
    ALTER TABLE orders ALTER notes SET STORAGE EXTERNAL;
    INSERT INTO orders (id, net, discount, name, nickname, email, notes, ssn)
    SELECT id, net, 0.10, 'Name ' || id, 'Nick ' || id, id || '@example.com', repeat('call 555-010' || id || '. ', size), '078-05-1120'
    FROM (VALUES (1, 100.50, 1000), (2, 100.00, 1), (3, 100.01, 1), (4, 250, 1000), (5, 300, 1), (6, 5, 1), (7, 400, 1), (8, 7, 1000))
        AS seed (id, net, size);
    INSERT INTO orders (id, net, nickname) VALUES (9, 900, NULL)";

/// What [`rules`] do, as a query on the source.
const RULES_IN_SQL: &str = "
    SELECT id, net, discount, name, coalesce(nickname, name, '') AS nickname,
        encode(hmac(email, 'pepper', 'sha256'), 'hex') AS email, regexp_replace(notes, '[0-9]', '#', 'g') AS notes, created,
        to_char(created, 'YYYY-MM-DD') AS day, round((net - discount) * 1.19, 2) AS gross
    FROM orders WHERE net > 100";

/// Each step's statements. The target must equal the rules' result after each step.
const STEPS: [(&str, &str); 7] = [
    (
        "inserts",
        "INSERT INTO orders (id, net, discount, name, nickname, email, notes, ssn) VALUES
            (10, 99999999.99, 0.49, 'Zoë', NULL, 'zoë@example.com', repeat('née 1990 ', 1000), '219-09-9999'),
            (11, 99.99, 0, 'Too cheap', NULL, NULL, NULL, NULL),
            (12, 100.50, 201, NULL, NULL, NULL, NULL, NULL)",
    ),
    (
        "updates that leave TOAST values unchanged",
        "UPDATE orders SET net = net - 0.25, created = '1969-12-31 23:59:59.5' WHERE id IN (1, 10)",
    ),
    (
        "updates to and from null",
        "UPDATE orders SET discount = NULL, nickname = NULL, email = NULL, notes = NULL WHERE id = 5;
         UPDATE orders SET discount = 1, name = 'Ada', email = 'ada@example.com', notes = repeat('x1', 5000) WHERE id = 9",
    ),
    (
        "rows that leave the filter",
        "UPDATE orders SET net = 100 WHERE id IN (3, 4); UPDATE orders SET name = 'Still too cheap' WHERE id = 8",
    ),
    ("rows that enter the filter", "UPDATE orders SET net = 101 WHERE id IN (2, 3)"),
    ("a changed key", "UPDATE orders SET id = 70 WHERE id = 7"),
    ("deletes", "DELETE FROM orders WHERE id IN (6, 10, 70)"),
];

fn rules() -> Value {
    compute(&[
        ("keep.if", "value.op == 'd' || value.after.net > 100"),
        (
            "set.value.after.gross",
            "decimals.round((value.after.net - value.after.discount) * 1.19, 2)",
        ),
        ("schema.value.after.gross", "decimal(2)"),
        (
            "set.value.after.day",
            "formatTime(value.after.created, 'yyyy-MM-dd')",
        ),
        ("set.value.after.email", "hmac(value.after.email)"),
        ("hmac.secret", "pepper"),
        (
            "set.value.after.notes",
            "regexReplace(value.after.notes, '[0-9]', '#')",
        ),
        (
            "set.value.after.nickname",
            "coalesce(value.after.nickname, value.after.name, '')",
        ),
        ("remove", "value.after.ssn"),
        ("null.operands", "propagate"),
    ])
}

/// Returns a connector's keys for one `Compute` with these settings and the alias `rule`.
fn compute(settings: &[(&str, &str)]) -> Value {
    let mut config = json!({"transforms": "rule", "transforms.rule.type": COMPUTE});
    for (key, value) in settings {
        config[format!("transforms.rule.{key}")] = json!(value);
    }
    config
}

async fn create_database(services: &Services, name: &str) -> Connection {
    let server = &services.postgres();
    let mut admin = Connection::for_administration(Service::Postgres, server).await;
    admin.execute(&format!("CREATE DATABASE {name}")).await;
    Connection::open(Service::Postgres, server, name).await
}

/// Returns the rows as JSON, which shows their columns, nulls and scales. Long notes are replaced by their hash.
async fn rows(services: &Services, database: &str, query: &str) -> Result<Vec<String>, String> {
    let row = "to_jsonb(r) || jsonb_build_object('notes', CASE WHEN length(notes) > 99 THEN md5(notes) ELSE notes END)";
    let mut connection = Connection::open(Service::Postgres, &services.postgres(), database).await;
    let rows = connection
        .query(&format!("SELECT {row} FROM ({query}) r ORDER BY id"), 1)
        .await?;
    Ok(rows.concat())
}

async fn start_pipeline(services: &Services, source_database: &str, target_database: &str) -> Cluster {
    let server = services.postgres();
    let mut source = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": server.host, "database.port": server.port.to_string(), "database.dbname": source_database,
        "database.user": server.user, "database.password": server.password,
        "topic.prefix": source_database, "slot.name": source_database,
        "table.include.list": "public.orders", "publication.autocreate.mode": "filtered",
    });
    merge(&mut source, rules());
    let sink = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        "topics": format!("{source_database}.public.orders"), "table.name.format": "orders",
        "connection.url": format!("jdbc:postgresql://{}:{}/{target_database}", server.host, server.port),
        "connection.user": server.user, "connection.password": server.password,
        "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true", "auto.create": "true",
    });

    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    for (name, mut config) in [("source", source), (target_database, sink)] {
        merge(&mut config, crate::registry::avro(services.schema_registry_url()));
        cluster.rest.create(name, config).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn cdc_through_compute_and_avro_fills_a_table_like_the_same_rules_in_sql() {
    let needed = [Service::Kafka, Service::Postgres, Service::Apicurio];
    let services = Services::require(&needed).await.unwrap();
    let [source, target] =
        ["compute_source", "compute_target"].map(|name| unique_name(name).replace('-', "_"));
    let mut orders = create_database(&services, &source).await;
    create_database(&services, &target).await;
    orders.execute(ORDERS).await;
    let _cluster = start_pipeline(&services, &source, &target).await;

    let expect_equal_tables = async |step: &str| {
        let expected = Ok(rows(&services, &source, RULES_IN_SQL).await.unwrap());
        let copied = || rows(&services, &target, "TABLE orders");
        wait_until_eq(&format!("the target after {step}"), TIMEOUT, expected, copied)
            .await
            .unwrap();
    };
    expect_equal_tables("the snapshot").await;
    for (step, statements) in STEPS {
        orders.execute(statements).await;
        expect_equal_tables(step).await;
    }
}

/// `towpath dev`, which needs no servers.
struct Dev {
    rest: Rest,
    process: Process,
    folder: TempDir,
}

impl Dev {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = program("towpath");
        command.args(["dev", "--rest-port=0", "--grpc-port=0"]);
        let mut process = Process::spawn(command, folder.path().join("dev.log")).unwrap();
        let line = process.wait_for_line("REST     http://", TIMEOUT).await.unwrap();
        let rest = Rest::new(line.split_whitespace().last().unwrap().to_owned());
        Self {
            rest,
            process,
            folder,
        }
    }

    /// A sink that writes the JSON records of the topic `orders` to the file `output`, through `Compute`.
    fn sink(&self, output: &str, settings: &[(&str, &str)]) -> Value {
        let mut sink = json!({
            "name": output, "connector.class": "FileStreamSink", "topics": "orders", "file": self.folder.path().join(output),
            "value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
        });
        merge(&mut sink, compute(settings));
        sink
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_validation_reports_each_bad_expression_under_its_key_with_a_position() {
    let dev = Dev::start().await;
    let settings = [
        ("keep.if", "value.total > 1 and value.paid"),
        ("set.value.name", "value.name.trimm()"),
        ("set.value.city", "value.address.city"),
    ];
    let sink = dev.sink("out", &settings);

    let path = "/connector-plugins/FileStreamSink/config/validate";
    let (_, validation) = dev.rest.call(Method::PUT, path, Some(&sink)).await;
    let errors = |key: &str| {
        let mut results = validation["configs"].as_array().unwrap().iter();
        let result = results.find(|result| result["value"]["name"] == key).expect(key);
        result["value"]["errors"].to_string()
    };
    assert_eq!(validation["error_count"], 2, "{validation}");
    for (key, position, advice) in [
        ("transforms.rule.keep.if", "at column 17", "write `&&`"),
        (
            "transforms.rule.set.value.name",
            "at column 12",
            "did you mean `trim`?",
        ),
    ] {
        let errors = errors(key);
        assert!(
            errors.contains(position) && errors.contains(advice),
            "{key}: {errors}"
        );
    }

    let (status, body) = dev
        .rest
        .call(Method::PUT, "/connectors/out/config", Some(&sink))
        .await;
    assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
    assert!(body.to_string().contains("at column 17"), "{body}");

    let corrected = [
        ("keep.if", "value.total > 1 && value.paid"),
        ("set.value.name", "value.name.trim()"),
    ];
    dev.rest.create("out", dev.sink("out", &corrected)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_evaluation_error_obeys_the_tolerance_and_quotes_no_data() {
    const PRIVATE: &str = "4111-1111";
    let dev = Dev::start().await;
    let input = dev.folder.path().join("in.txt");
    let lines = [json!(2), json!(PRIVATE), json!(3)].map(|total| format!("{}\n", json!({ "total": total })));
    std::fs::write(&input, lines.concat()).unwrap();
    let source = json!({
        "connector.class": "FileStreamSource", "file": input, "topic": "orders", "value.converter": "StringConverter",
    });
    dev.rest.create("source", source).await;

    let doubling = [("set.value", "value.total * 2")];
    dev.rest.create("strict", dev.sink("strict", &doubling)).await;
    let mut tolerant = dev.sink("tolerant", &doubling);
    merge(
        &mut tolerant,
        json!({"errors.tolerance": "all", "errors.log.enable": "true"}),
    );
    dev.rest.create("tolerant", tolerant).await;

    let output = || async { std::fs::read_to_string(dev.folder.path().join("tolerant")).unwrap_or_default() };
    wait_until_eq("the tolerant sink's file", TIMEOUT, "4\n6\n".to_owned(), output)
        .await
        .unwrap();
    dev.rest.wait_running("tolerant", 1).await;
    let tasks = || async { dev.rest.states("strict").await.unwrap_or_default().1 };
    wait_until_eq(
        "the strict sink's task",
        TIMEOUT,
        vec!["FAILED".to_owned()],
        tasks,
    )
    .await
    .unwrap();

    let trace = dev.rest.traces("strict").await;
    for part in ["`set.value` at column 13", "string", "int"] {
        assert!(trace.contains(part), "no `{part}` in {trace}");
    }
    let log = dev.process.output().unwrap();
    let is_logged = |line: &str| line.contains("tolerant") && line.contains("`set.value` at column 13");
    assert!(log.lines().any(is_logged), "{log}");
    assert!(
        !trace.contains(PRIVATE) && !log.contains(PRIVATE),
        "{trace}\n{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_preview_shows_a_computed_a_dropped_and_a_failed_record() {
    let dev = Dev::start().await;
    let settings = [
        ("keep.if", "value.total > 100"),
        ("set.value.double", "value.total * 2"),
    ];
    let records = [json!(150), json!(50), json!("many")]
        .map(|total| json!({"topic": "orders", "value": {"total": total}}));
    let request = json!({"config": dev.sink("out", &settings), "records": records});

    let (status, preview) = dev
        .rest
        .call(Method::POST, "/transforms/preview", Some(&request))
        .await;

    assert_eq!(status, StatusCode::OK, "{preview}");
    assert_eq!(preview["warnings"], json!([]));
    let results = &preview["results"];
    assert_eq!(
        results[0]["steps"][0]["record"]["value"],
        json!({"total": 150, "double": 300})
    );
    assert_eq!(results[1]["dropped_by"], "rule");
    assert!(
        results[2]["error"].to_string().contains("`keep.if` at column 13"),
        "{preview}"
    );
}
