//! `replicate`.

mod adapt;
mod logins;
mod ordered;
mod strimzi;
mod wait;

use serde_json::{Value, json};

use crate::kcctl::{Kcctl, Output};
use crate::rest_server::RestServer;

const POSTGRES: &str = "io.debezium.connector.postgresql.PostgresConnector";
const MARIADB: &str = "io.debezium.connector.mariadb.MariaDbConnector";
const JDBC: &str = "io.confluent.connect.jdbc.JdbcSinkConnector";
const SEARCH: &str = "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector";
const OPENSEARCH: &str = "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector";
const STORED: &str = "GET /connectors?expand=info&expand=target_state";
const TAP: &str = "GET /connectors/shop-sink/records?topic=&limit=1&after=";
const FROM: &str = "postgresql://cdc:hunter%402@db/shop";
const TO: &str = "postgres://app:${file:/etc/a@b:key}@copy:5433/copy";
const NEXT_STEP: &str = "To check the copy, run `kcctl verify shop-source --sink shop-sink`\n";
const CREATED: &str = "Created connector shop-source\nCreated connector shop-sink\n\
                       To check the copy, run `kcctl verify shop-source --sink shop-sink`\n";

/// A mock cluster. The responses that a test queues come before the defaults of [`Cluster::add_defaults`].
struct Cluster(RestServer, Vec<String>);

impl Cluster {
    fn new() -> Self {
        Self(RestServer::start(), Vec::new())
    }

    fn answer(&mut self, request: &str, status: u16, body: &Value) -> &mut Self {
        self.0.answer(request, status, &body.to_string());
        self.1.push(request.to_owned());
        self
    }

    fn validates(&mut self, class: &str, body: &Value) -> &mut Self {
        self.answer(&validation_of(class), 200, body)
    }

    fn add_defaults(&mut self) {
        let valid = validation(&["public.empty", "public.orders"], &[], &[]);
        let mut defaults = vec![
            (STORED.to_owned(), json!({})),
            ("POST /connectors".to_owned(), json!({})),
            (TAP.to_owned(), tapped("")),
            ("GET /load".to_owned(), load(4, &Value::Null)),
        ];
        defaults.extend(
            [POSTGRES, MARIADB, JDBC, SEARCH, OPENSEARCH].map(|class| (validation_of(class), valid.clone())),
        );
        for path in ["/connectors/shop-source", "/connectors/shop-sink"] {
            defaults.push((format!("GET {path}/offsets"), json!({"offsets": []})));
            defaults.push((format!("PATCH {path}/offsets"), json!({"message": "altered"})));
            defaults.push((format!("DELETE {path}/offsets"), json!({"message": "reset"})));
            let changes = ["PUT {}/resume", "PUT {}/pause", "DELETE {}"];
            defaults.extend(changes.map(|request| (request.replace("{}", path), json!({}))));
        }
        for (request, body) in defaults {
            if !self.1.contains(&request) {
                self.answer(&request, 200, &body);
            }
        }
    }

    fn run(&mut self, from: &str, to: &str, more: &[&str]) -> Output {
        self.add_defaults();
        let args = [&["replicate", "shop", "--from", from, "--to", to], more].concat();
        let output = Kcctl::for_server(&self.0).run(&args);
        assert!(!format!("{output:?}").contains("hunter"), "{output:?}");
        output
    }

    fn bodies(&self, request: &str) -> Vec<Value> {
        let asked = self
            .0
            .asked()
            .into_iter()
            .filter(|asked| asked.request == request);
        asked
            .map(|asked| serde_json::from_str(&asked.body).unwrap())
            .collect()
    }

    /// The configurations of the source and the sink.
    fn created(&self) -> [Value; 2] {
        let bodies = self.bodies("POST /connectors");
        [0, 1].map(|index| bodies[index]["config"].clone())
    }

    /// A cluster that has the pipeline of [`FROM`] and [`TO`].
    fn with_pipeline() -> Self {
        let mut first = Self::new();
        first.run(FROM, TO, &[]).succeeds(CREATED);
        first.with_created()
    }

    /// A cluster that has the connectors that were created in this one.
    fn with_created(&self) -> Self {
        let [source, sink] = self.created();
        let entry =
            |name, config| json!({"info": {"name": name, "config": config}, "target_state": "RUNNING"});
        let stored =
            json!({"shop-source": entry("shop-source", source), "shop-sink": entry("shop-sink", sink)});
        let mut cluster = Self::new();
        cluster.answer(STORED, 200, &stored);
        cluster
    }

    fn has_status(&mut self, name: &str, state: &str, task: Option<Value>) -> &mut Self {
        let status = json!({"name": name, "connector": {"state": state}, "tasks": Vec::from_iter(task)});
        self.answer(&format!("GET /connectors/{name}/status"), 200, &status)
    }

    fn is_running(&mut self, name: &str) -> &mut Self {
        self.has_status(name, "RUNNING", Some(json!({"id": 0, "state": "RUNNING"})))
    }

    fn has_source_offset(&mut self, offset: &Value) -> &mut Self {
        let offsets = json!({"offsets": [{"partition": {"server": "shop"}, "offset": offset}]});
        self.answer("GET /connectors/shop-source/offsets", 200, &offsets)
    }

    fn has_committed(&mut self, offset: u64) -> &mut Self {
        let partition = json!({"kafka_topic": "shop.public.orders", "kafka_partition": 0});
        let offsets = json!({"offsets": [{"partition": partition, "offset": {"kafka_offset": offset}}]});
        self.answer("GET /connectors/shop-sink/offsets", 200, &offsets)
    }
}

fn validation_of(class: &str) -> String {
    format!("PUT /connector-plugins/{class}/config/validate")
}

fn validation(tables: &[&str], types: &[&str], errors: &[(&str, &str)]) -> Value {
    let entry = |key: &str, recommended: &[&str], errors: &[&str]| json!({"definition": {"name": key}, "value": {"name": key, "recommended_values": recommended, "errors": errors}});
    let mut configs = vec![
        entry("auto.backfill", &[], &[]),
        entry("change.events.reload", &[], &[]),
        entry("table.include.list", tables, &[]),
        entry("datatype.propagate.source.type", types, &[]),
    ];
    configs.extend(errors.iter().map(|(key, error)| entry(key, &[], &[error])));
    json!({"error_count": errors.len(), "configs": configs})
}

/// The load of a pipeline whose tasks have read 5 records, and delivered `records_out` of them.
fn load(records_out: u64, snapshot: &Value) -> Value {
    let connector = |name: &str| {
        let load = json!({
            "records_in": 5, "records_out": records_out, "in_per_second": 0.0, "out_per_second": 0.0, "errors": 0,
            "retries": 0, "progress": {"snapshot": snapshot},
        });
        json!({"name": name, "state": "RUNNING", "tasks": [{"task": 0, "state": "RUNNING", "worker": "w", "load": load}]})
    };
    json!({"connectors": [connector("shop-source"), connector("shop-sink")], "workers": []})
}

fn tapped(after: &str) -> Value {
    json!({"records": [], "after": after, "skipped": 0, "is_partial": false})
}

#[track_caller]
fn assert_has(config: &Value, expected: &Value) {
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&config[key], value, "{key}");
    }
}

#[track_caller]
fn assert_reports(output: &Output, code: i32, parts: &[&str]) {
    assert_eq!(output.code, code, "{output:?}");
    for part in parts {
        assert!(output.stderr.contains(part), "{part}: {output:?}");
    }
}

#[test]
fn replicate_checks_both_ends_and_creates_two_connectors() {
    let mut cluster = Cluster::new();
    let from = format!("{FROM}?sslmode=verify-full&application_name=a%20b");
    cluster.run(&from, TO, &["--tasks", "3"]).succeeds(CREATED);
    let [source, sink] = cluster.created();
    let expected = json!({
        "database.hostname": "db", "database.port": "5432", "database.dbname": "shop", "database.password": "hunter@2",
        "database.sslmode": "verify-full", "database.ApplicationName": "a b", "auto.backfill": "true",
        "table.include.list": r"(?-i)(?!(?:.*\.towpath_offsets)$)public\..*", "publication.name": source["slot.name"],
    });
    assert_has(&source, &expected);
    let expected = json!({
        "connection.url": "jdbc:postgresql://copy:5433/copy", "connection.password": "${file:/etc/a@b:key}",
        "topics.regex": r"shop\..+\..+", "table.name.format": "${source.schema}.${source.table}", "tasks.max": "3",
    });
    assert_has(&sink, &expected);
    let checked = json!({"topics": "public.empty,public.orders", "table.name.format": "${topic}", "topics.regex": null});
    assert_has(&cluster.bodies(&validation_of(JDBC))[0], &checked);
    let started = [
        "DELETE /connectors/shop-sink/offsets",
        "PUT /connectors/shop-sink/resume",
        "PUT /connectors/shop-source/resume",
    ];
    assert_eq!(cluster.0.changes()[2..], started);
}

#[test]
fn replicate_names_excluded_tables_to_a_postgres_source_with_auto_backfill() {
    let list = r"(?-i)public\.old,(?-i).*\.towpath_offsets";
    for (setting, expected) in [("auto.backfill=true", Some(list)), ("auto.backfill=false", None)] {
        let mut cluster = Cluster::new();
        let output = cluster.run(
            FROM,
            TO,
            &["--exclude-tables", "public.old", "--source-config", setting],
        );
        assert_eq!(output.code, 0, "{output:?}");
        assert_eq!(cluster.created()[0]["table.exclude.list"].as_str(), expected);
    }
}

#[test]
fn replicate_waits_for_a_restarting_worker() {
    let mut cluster = Cluster::new();
    let none = json!({"error_code": 503, "message": "No worker is connected to handle the request"});
    let gone =
        json!({"error_code": 503, "message": "The worker that should handle the request is gone or busy"});
    cluster.answer(&validation_of(POSTGRES), 503, &none);
    cluster.validates(POSTGRES, &validation(&["public.orders"], &[], &[]));
    cluster.answer(TAP, 503, &gone).answer(TAP, 200, &tapped(""));
    cluster.run(FROM, TO, &[]).succeeds(CREATED);
}

#[test]
fn replicate_maps_mariadb_and_search_urls() {
    let mut cluster = Cluster::new();
    cluster.validates(MARIADB, &validation(&["my shop.Orders"], &[], &[]));
    let from = "mariadb://cdc:${env:PASSWORD}@[0:0::1]/my%20shop?ssl-ca=/ca.pem";
    let to = "opensearch+https://admin:hunter2@search/shop-?ssl-ca=/search.pem";
    cluster.run(from, to, &[]).succeeds(CREATED);
    let [source, sink] = cluster.created();
    let expected = json!({
        "database.hostname": "[::1]", "database.port": "3306", "database.ssl.mode": "verify-ca",
        "database.sslrootcert": "/ca.pem", "schema.history.internal.kafka.topic": "shop.schema-history",
    });
    assert!(source["table.include.list"].as_str().unwrap().contains("gho"));
    assert_has(&source, &expected);
    let expected = json!({
        "connection.url": "https://search:9200", "connection.username": "admin", "elastic.security.protocol": "SSL",
        "elastic.https.ssl.truststore.location": "/search.pem", "change.events.index.format": "shop-${source.table}",
    });
    assert_has(&sink, &expected);
    assert_eq!(cluster.bodies(&validation_of(SEARCH))[0]["topics"], "shop-orders");
}

#[test]
fn invalid_urls_are_rejected_without_printing_the_password() {
    for (from, to, reason) in [
        ("cdc:hunter2@db/shop", TO, "must start with"),
        ("mysql://cdc:12/hunter2@db/shop", TO, "`@` after the host"),
        ("mysql://cdc:hunter2/shop", TO, "its port"),
        ("mysql://cdc:hunter%2@db/shop", TO, "`%25`"),
        (
            "mysql://cdc:%24%7Bhunter:2%7D@db/shop",
            TO,
            "config provider reference",
        ),
        (
            "mysql://cdc@db/shop?password=a&hunter=2",
            TO,
            "an unknown parameter;",
        ),
        (
            "mysql://cdc:hunter2@db/shop?sslfactory=x",
            TO,
            "parameter `sslfactory`",
        ),
        ("mysql://cdc:hunter2@db/shop?ssl-mode=hunter", TO, "`VERIFY_CA`"),
        ("mysql://cdc:hunter2@db", TO, "name of a database"),
        ("mysql://db/shop", TO, "no user"),
        ("opensearch://db", TO, "only be the target"),
        (FROM, "opensearch://a:hunter2@s/Shop", "index prefix"),
        (FROM, "opensearch://s?ssl-ca=/ca.pem", "`+https`"),
        (FROM, "postgres://other@DB:5432/shop", "onto itself"),
        (
            "mysql://a@localhost/shop",
            "mariadb://b@127.0.0.1/shop",
            "onto itself",
        ),
    ] {
        let mut cluster = Cluster::new();
        assert_reports(&cluster.run(from, to, &[]), 2, &[reason]);
        assert!(cluster.0.asked().is_empty());
    }
}

#[test]
fn mysql_target_on_the_source_server_must_be_outside_the_globs() {
    let (from, to) = ("mariadb://a@db/shop", "mariadb://a@db/copy");
    assert_reports(
        &Cluster::new().run(from, to, &["--tables", "*.*"]),
        2,
        &["onto itself"],
    );
    let more = ["--tables", "*.*", "--exclude-tables", "copy.*"];
    Cluster::new().run(from, to, &more).succeeds(CREATED);
}

#[test]
fn usage_errors_do_not_print_a_password() {
    let valid = ["replicate", "shop", "--from", FROM, "--to", TO];
    for args in [
        vec![FROM],
        vec!["replicate", "shop", FROM],
        [&valid[..], &["--tasks", FROM]].concat(),
        [&valid[..], &["--sink-config", "connection.password", "hunter2"]].concat(),
        [&valid[..], &["--sink-config", "hunter2"]].concat(),
        vec!["replicate", FROM, "--from", FROM, "--to", TO],
        vec!["replicate", "shop.eu", "--from", FROM, "--to", TO],
    ] {
        let output = Kcctl::for_server(&RestServer::start()).run(&args);
        assert!(
            output.code == 2 && !output.stderr.contains("hunter"),
            "{output:?}"
        );
    }
}

#[test]
fn checks_list_all_problems_and_create_nothing() {
    let mut cluster = Cluster::new();
    let errors = [("table.include.list", "public.log has no key")];
    let mut source = validation(&["a.t", "b.t"], &["a.t.FLOAT8", "b.t.INT4"], &errors);
    source["warnings"] = json!([{"key": "slot.name", "message": "the slot is in use", "kind": "ADVISORY"}]);
    let sink = validation(&[], &[], &[("connection.url", "password hunter@2 is wrong")]);
    let config = json!({"topic.prefix": "shop.eu", "slot.name": "mine"});
    let stored = json!({"old": {"info": {"name": "old", "config": config}, "target_state": "RUNNING"}});
    cluster.validates(POSTGRES, &source).validates(JDBC, &sink);
    cluster.answer(STORED, 200, &stored);
    let output = cluster.run(
        FROM,
        "mysql://app@copy/copy",
        &["--source-config", "slot.name=mine"],
    );
    let parts = [
        "warning: the target's types cannot store NaN and infinite numbers (a.t).",
        "error: nothing was created: the checks found 5 problem(s)",
        "public.log has no key",
        "the slot is in use",
        "the tables a.t, b.t would all be copied to \"t\"",
        "password [hidden] is wrong",
        "\"old\" also writes to topics",
    ];
    assert_reports(&output, 1, &parts);
    assert!(cluster.0.changes().is_empty());
}

#[test]
fn checks_fail_without_tables_or_without_support_in_the_workers() {
    let mut cluster = Cluster::new();
    let error = ("publication.autocreate.mode", "the filters match no table");
    cluster.validates(POSTGRES, &validation(&[], &[], &[error]));
    cluster.validates(JDBC, &json!({"error_count": 0, "configs": []}));
    assert_reports(
        &cluster.run(FROM, TO, &[]),
        1,
        &["no table matches", "upgrade them"],
    );
}

#[test]
fn forbidden_client_override_is_dropped_with_a_warning() {
    let mut cluster = Cluster::new();
    let key = "producer.override.compression.type";
    cluster.validates(
        POSTGRES,
        &validation(&[], &[], &[(key, "The 'None' policy does not allow")]),
    );
    cluster.validates(POSTGRES, &validation(&["public.t"], &[], &[]));
    assert_reports(
        &cluster.run(FROM, TO, &[]),
        0,
        &["set `producer.compression.type=lz4`"],
    );
    assert_eq!(cluster.created()[0][key], Value::Null);
}

#[test]
fn several_partitions_are_refused() {
    for group in ["default", "large"] {
        let setting = format!("topic.creation.{group}.partitions=6");
        let output = Cluster::new().run(FROM, TO, &["--source-config", &setting]);
        assert_reports(&output, 2, &["partitions` must be 1, because a truncation"]);
    }
}

#[test]
fn replaced_binary_mode_is_reported() {
    let output = Cluster::new().run(FROM, TO, &["--source-config", "binary.handling.mode=hex"]);
    assert_reports(
        &output,
        0,
        &["may not be exact without `binary.handling.mode=bytes`"],
    );
}

#[test]
fn target_with_data_is_refused_only_for_a_new_pipeline() {
    let mut sink = validation(&[], &[], &[]);
    sink["warnings"] = json!([
        {"key": "change.events.reload", "message": "table t has rows", "kind": "ADVISORY"},
        {"key": "topics", "message": "table u has triggers", "kind": "ADVISORY"},
    ]);
    let mut new = Cluster::new();
    let output = new.validates(JDBC, &sink).run(FROM, TO, &[]);
    assert_reports(&output, 1, &["1 problem(s)", "table t has rows", "empty or drop"]);
    assert_reports(
        &new.run(FROM, TO, &["--dry-run"]),
        0,
        &["warning: shop-sink: table t has rows"],
    );
    assert!(new.0.changes().is_empty());

    let mut existing = Cluster::with_pipeline();
    let output = existing.validates(JDBC, &sink).run(FROM, TO, &["--dry-run"]);
    assert_reports(&output, 0, &["has triggers"]);
    assert!(!output.stderr.contains("has rows"), "{output:?}");
    let output = existing.run(FROM, "postgres://app@other/copy", &["--dry-run"]);
    assert_reports(&output, 0, &["has rows"]);
}

#[test]
fn target_that_cannot_be_checked_is_refused() {
    let mut cluster = Cluster::new();
    cluster.validates(POSTGRES, &validation(&["public.a,b", "public.t "], &[], &[]));
    assert_reports(
        &cluster.run(FROM, TO, &[]),
        1,
        &["1 problem(s)", "public.a,b cannot be checked"],
    );
    assert_eq!(cluster.bodies(&validation_of(JDBC))[0]["topics"], "public.\"t \"");
    cluster.run(FROM, "opensearch://es", &[]).succeeds(CREATED);
    assert_eq!(cluster.bodies(&validation_of(SEARCH))[0]["topics"], "a_b,t_");
}

#[test]
fn target_of_another_pipeline_is_refused() {
    let config = json!({"connection.url": "http://es:9200", "change.events.index.format": "${source.table}"});
    let stored =
        json!({"prod-sink": {"info": {"name": "prod-sink", "config": config}, "target_state": "RUNNING"}});
    let topics = json!({"prod-sink": {"topics": ["prod.db.Orders", "prod.db.users"]}});
    let mut cluster = Cluster::new();
    cluster
        .answer(STORED, 200, &stored)
        .answer("GET /connectors/prod-sink/topics", 200, &topics);
    let output = cluster.run(FROM, "opensearch://es", &[]);
    assert_reports(&output, 1, &["\"prod-sink\" also writes to orders\n"]);
    cluster
        .run(FROM, "opensearch://es/staging-", &[])
        .succeeds(CREATED);
}

#[test]
fn dry_run_with_another_target_keeps_the_slot_and_advises_a_backfill() {
    let mut cluster = Cluster::with_pipeline();
    let [same, moved] =
        [TO, "postgres://app@other/copy"].map(|to| cluster.run(FROM, to, &["--dry-run", "-o", "json"]));
    let source = |output: &Output| serde_json::from_str::<Value>(&output.stdout).unwrap()[0].clone();
    assert!(source(&same)["config"]["slot.name"].is_string());
    assert_eq!(source(&moved), source(&same));
    assert_reports(&moved, 0, &["`kcctl backfill shop-source"]);
    assert!(!same.stderr.contains("backfill"), "{same:?}");
}

#[test]
fn source_is_deleted_if_the_sink_cannot_be_created() {
    let mut cluster = Cluster::new();
    cluster.answer("POST /connectors", 201, &json!({}));
    cluster.answer(
        "POST /connectors",
        403,
        &json!({"message": "the quota is used up"}),
    );
    assert_reports(
        &cluster.run(FROM, TO, &[]),
        1,
        &["not created: the quota is used up"],
    );
    assert_eq!(cluster.0.changes()[2..], ["DELETE /connectors/shop-source"]);
}

#[test]
fn topics_of_an_earlier_pipeline_prevent_the_start() {
    let mut cluster = Cluster::new();
    cluster.answer(
        TAP,
        200,
        &tapped("shop.s.empty:0=0/shop.s.full:0=7/shop.s.wide:0=0,1=0,2=0"),
    );
    assert_reports(
        &cluster.run(FROM, TO, &[]),
        1,
        &["partitions: shop.s.full, shop.s.wide\n"],
    );
    let deleted = ["DELETE /connectors/shop-source", "DELETE /connectors/shop-sink"];
    assert_eq!(cluster.0.changes()[2..], deleted);
}

#[test]
fn offset_of_an_earlier_pipeline_without_topics_is_removed() {
    let mut cluster = Cluster::new();
    cluster.has_source_offset(&json!({"lsn": 7}));
    assert_reports(&cluster.run(FROM, TO, &[]), 0, &["removed the offset"]);
    let removal = json!({"offsets": [{"partition": {"server": "shop"}, "offset": null}]});
    assert_eq!(cluster.bodies("PATCH /connectors/shop-source/offsets"), [removal]);
}

#[test]
fn sink_offsets_are_reset_again_once_the_group_has_none() {
    let reset = "DELETE /connectors/shop-sink/offsets";
    let denied =
        json!({"message": "Failed to reset consumer group offsets for sink connector shop-sink: denied"});
    let mut cluster = Cluster::new();
    cluster.has_committed(0).run(FROM, TO, &[]).succeeds(CREATED);
    assert_eq!(cluster.0.changes()[2..4], [reset, reset]);

    let mut without_offsets = Cluster::new();
    without_offsets
        .answer(reset, 500, &denied)
        .run(FROM, TO, &[])
        .succeeds(CREATED);
    let mut with_offsets = Cluster::new();
    with_offsets.has_committed(0).answer(reset, 500, &denied);
    assert_reports(&with_offsets.run(FROM, TO, &[]), 1, &["not created", "denied"]);
}

#[test]
fn existing_slot_is_refused_only_for_a_new_pipeline() {
    let mut source = validation(&["public.t"], &[], &[]);
    let value = json!({"name": "slot.name", "recommended_values": ["old"], "errors": []});
    let slot = json!({"definition": {"name": "slot.name"}, "value": value});
    source["configs"].as_array_mut().unwrap().push(slot);
    let mut new = Cluster::new();
    let output = new.validates(POSTGRES, &source).run(FROM, TO, &[]);
    assert_reports(&output, 1, &["`SELECT pg_drop_replication_slot('old');`"]);
    assert!(new.0.changes().is_empty());
    let mut existing = Cluster::with_pipeline();
    let output = existing
        .validates(POSTGRES, &source)
        .run(FROM, TO, &["--dry-run"]);
    assert_reports(&output, 0, &[]);
}

#[test]
fn existing_pipeline_is_accepted_only_if_it_is_the_same() {
    let mut cluster = Cluster::with_pipeline();
    let unchanged = "Connector shop-source is unchanged\nConnector shop-sink is unchanged\n";
    cluster
        .run(FROM, TO, &[])
        .succeeds(&format!("{unchanged}{NEXT_STEP}"));
    let output = cluster.run(&FROM.replace("%40", "3"), TO, &["--tasks", "2"]);
    let parts = [
        "\"shop-source\" differs in `database.password`",
        "`tasks.max`",
        "kcctl apply",
    ];
    assert_reports(&output, 1, &parts);
    assert!(cluster.0.changes().is_empty());
}

#[test]
fn dry_run_prints_files_without_passwords_that_apply_accepts() {
    let mut created = Cluster::new();
    created.run(FROM, TO, &[]).succeeds(CREATED);
    let mut expected = created.created();
    expected[0]["database.password"] = json!("${env:SHOP_SOURCE_DATABASE_PASSWORD}");
    for format in ["yaml", "json"] {
        let mut cluster = Cluster::new();
        let output = cluster.run(FROM, TO, &["--dry-run", "-o", format]);
        assert_reports(
            &output,
            0,
            &["is printed as `${env:SHOP_SOURCE_DATABASE_PASSWORD}`"],
        );
        assert!(cluster.0.changes().is_empty());
        cluster.answer("GET /connectors?expand=info", 200, &json!({}));
        let applied = Kcctl::for_server(&cluster.0).run_with(&["apply", "-f", "-"], &output.stdout, &[]);
        applied.succeeds(CREATED.strip_suffix(NEXT_STEP).unwrap());
        assert_eq!(cluster.created(), expected);
    }
}
