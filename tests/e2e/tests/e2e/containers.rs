//! Runs the image's default command with the variables of public Compose files for Kafka Connect. Only host names and
//! ports differ, and topic and group names where a broker is shared.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use tempfile::TempDir;
use towpath_testkit::{LONG_LEASE, Process, Service, Services, binary, free_port, repository_root};
use towpath_testkit::{wait_until, wait_until_eq};

use crate::rest::Rest;
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(60);
const READY: &str = "towpath server is ready";
/// The warnings that a default container gets, whatever its worker settings are.
const EXPECTED_WARNINGS: [&str; 2] = ["accepts plain text", "the data directory"];

/// A container's variables, and a directory for its volume and log.
struct Container {
    variables: BTreeMap<String, String>,
    folder: TempDir,
    rest: Rest,
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port().unwrap())
}

impl Container {
    /// `lines` has one `NAME=VALUE` per line. The image's own variables are added, with free ports.
    fn new(lines: &str) -> Self {
        let (folder, rest) = (tempfile::tempdir().unwrap(), free_address());
        let image = [
            ("TOWPATH_REST_ADDRESS", rest.clone()),
            ("TOWPATH_GRPC_ADDRESS", free_address()),
            ("TOWPATH_PEER_ADDRESS", free_address()),
            (
                "TOWPATH_DATA_DIR",
                folder.path().join("data").display().to_string(),
            ),
            ("CONNECT_WORKER_ADMIN_LISTENER", free_address()),
        ];
        let mut container = Self {
            variables: image.map(|(name, value)| (name.to_owned(), value)).into(),
            rest: Rest::new(format!("http://{rest}")),
            folder,
        };
        for (name, value) in lines.lines().filter_map(|line| line.trim().split_once('=')) {
            container.set(name, value);
        }
        container
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    /// Sets the variable to a free port, at which the REST API is expected from then on.
    fn set_rest_port(&mut self, name: &str) {
        let port = free_port().unwrap().to_string();
        self.set(name, &port);
        self.rest = Rest::new(format!("http://127.0.0.1:{port}"));
    }

    fn run(&self, program: &Path) -> Process {
        self.run_with(program, None)
    }

    fn run_with(&self, program: &Path, file: Option<&Path>) -> Process {
        let programs = binary("towpath").unwrap();
        let mut command = Command::new(program);
        command
            .args(file)
            .env_clear()
            .env(
                "PATH",
                format!("{}:/usr/bin:/bin", programs.parent().unwrap().display()),
            )
            .env("TMPDIR", self.folder.path())
            .envs([LONG_LEASE])
            .envs(&self.variables);
        Process::spawn(command, self.folder.path().join("log")).unwrap()
    }

    /// Runs the default command, and waits for a line of its log.
    async fn start(&self, line: &str) -> Process {
        let mut process = self.run(&repository_root().join("deploy/docker/towpath-start"));
        process.wait_for_line(line, TIMEOUT).await.unwrap();
        process
    }
}

fn debezium_variables(kafka: &str, name: &str) -> String {
    let name = unique_name(name);
    format!(
        "BOOTSTRAP_SERVERS={kafka}
         GROUP_ID={name}
         CONFIG_STORAGE_TOPIC={name}_configs
         OFFSET_STORAGE_TOPIC={name}_offsets
         STATUS_STORAGE_TOPIC={name}_statuses"
    )
}

fn confluent_variables(kafka: &str, registry: &str) -> String {
    let name = unique_name("docker-connect");
    let interceptors = "io.confluent.monitoring.clients.interceptor";
    format!(
        "CONNECT_BOOTSTRAP_SERVERS={kafka}
         CONNECT_REST_ADVERTISED_HOST_NAME=connect
         CONNECT_GROUP_ID={name}
         CONNECT_CONFIG_STORAGE_TOPIC={name}-configs
         CONNECT_CONFIG_STORAGE_REPLICATION_FACTOR=1
         CONNECT_OFFSET_FLUSH_INTERVAL_MS=10000
         CONNECT_OFFSET_STORAGE_TOPIC={name}-offsets
         CONNECT_OFFSET_STORAGE_REPLICATION_FACTOR=1
         CONNECT_STATUS_STORAGE_TOPIC={name}-status
         CONNECT_STATUS_STORAGE_REPLICATION_FACTOR=1
         CONNECT_KEY_CONVERTER=org.apache.kafka.connect.storage.StringConverter
         CONNECT_VALUE_CONVERTER=io.confluent.connect.avro.AvroConverter
         CONNECT_VALUE_CONVERTER_SCHEMA_REGISTRY_URL={registry}
         CLASSPATH=/usr/share/java/monitoring-interceptors/monitoring-interceptors-8.2.0.jar
         CONNECT_PRODUCER_INTERCEPTOR_CLASSES={interceptors}.MonitoringProducerInterceptor
         CONNECT_CONSUMER_INTERCEPTOR_CLASSES={interceptors}.MonitoringConsumerInterceptor
         CONNECT_PLUGIN_PATH=/usr/share/java,/usr/share/confluent-hub-components"
    )
}

fn assert_quiet(process: &Process) {
    let log = process.output().unwrap();
    let mut problems = log
        .lines()
        .filter(|line| line.contains("WARN") || line.contains("ERROR"));
    let is_expected = |line: &str| EXPECTED_WARNINGS.iter().any(|text| line.contains(text));
    assert!(problems.all(is_expected), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_tutorial_connector_resumes_in_a_new_container() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let database = Services::private(&[Service::MariaDb]).await.unwrap();
    let sql = async |sql: &str| database.tool(Service::MariaDb, &["-e", sql]).await.unwrap();
    sql("CREATE DATABASE inventory; USE inventory;
         CREATE TABLE customers (id INT PRIMARY KEY, name TEXT); INSERT INTO customers VALUES (1, 'Sally')")
    .await;
    let (kafka, mysql, prefix) = (
        services.kafka_bootstrap(),
        database.mariadb(),
        unique_name("dbserver1"),
    );
    let mut container = Container::new(&debezium_variables(kafka, "tutorial"));
    let mut server = container.start(READY).await;
    assert_quiet(&server);
    let config = json!({
        "connector.class": "io.debezium.connector.mysql.MySqlConnector", "tasks.max": "1",
        "database.hostname": mysql.host, "database.port": mysql.port.to_string(),
        "database.user": "cdc", "database.password": mysql.password, "database.server.id": "184054",
        "topic.prefix": prefix, "database.include.list": "inventory",
        "schema.history.internal.kafka.bootstrap.servers": kafka,
        "schema.history.internal.kafka.topic": format!("{prefix}-schema-changes"),
    });
    container.rest.create("inventory-connector", config).await;
    // The default converter writes JSON with a schema, so each event is in `payload`.
    let names = || async {
        let events = services
            .topics()
            .values(&format!("{prefix}.inventory.customers"))
            .await;
        let name = |event: String| {
            let event: serde_json::Value = serde_json::from_str(&event).unwrap();
            event["payload"]["after"]["name"].clone()
        };
        json!(
            events
                .unwrap_or_default()
                .into_iter()
                .map(name)
                .collect::<Vec<_>>()
        )
    };
    wait_until_eq("the snapshot", TIMEOUT, json!(["Sally"]), names)
        .await
        .unwrap();
    let metrics = format!(
        "http://{}/metrics",
        container.variables["CONNECT_WORKER_ADMIN_LISTENER"]
    );
    let metrics = towpath_testkit::http::get(metrics)
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    assert!(metrics.contains("source_record_poll_total{connector=\"inventory-connector\""));
    sql("INSERT INTO inventory.customers VALUES (2, 'George')").await;
    wait_until_eq("the change", TIMEOUT, json!(["Sally", "George"]), names)
        .await
        .unwrap();

    // Offsets are committed once a minute, so only the final commit prevents duplicates.
    assert!(server.terminate(TIMEOUT).await.unwrap().success());
    sql("INSERT INTO inventory.customers VALUES (3, 'Edward')").await;
    container.set("HOST_NAME", "another-container");
    let _server = container.start(READY).await;
    let all = json!(["Sally", "George", "Edward"]);
    wait_until_eq("the change during the restart", TIMEOUT, all, names)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn confluent_all_in_one_connector_survives_a_kill_and_moves_to_a_second_worker() {
    let services = Services::require(&[Service::Kafka, Service::Apicurio])
        .await
        .unwrap();
    let variables = confluent_variables(services.kafka_bootstrap(), services.schema_registry_url());
    let mut container = Container::new(&variables);
    container.set_rest_port("CONNECT_REST_PORT");
    let mut server = container.start(READY).await;
    let (topic, topics) = (unique_name("pageviews"), services.topics());
    let config = json!({
        "connector.class": "io.confluent.kafka.connect.datagen.DatagenConnector", "tasks.max": "1",
        "kafka.topic": topic, "quickstart": "pageviews", "max.interval": "100",
    });
    topics.create(&topic, 1, "delete").await.unwrap();
    container.rest.create("datagen-pageviews", config).await;
    let grows = async || {
        let before = topics.end_offset(&topic).await.unwrap();
        let has_grown = || async { topics.end_offset(&topic).await.is_ok_and(|end| end > before) };
        wait_until("new records", TIMEOUT, has_grown).await.unwrap();
    };
    grows().await;
    // Confluent's wire format starts with a zero byte.
    assert!(topics.values(&topic).await.unwrap()[0].starts_with('\0'));
    assert_quiet(&server);

    server.kill().unwrap();
    let _server = container.start(READY).await;
    container.rest.wait_running("datagen-pageviews", 1).await;
    grows().await;

    let mut second = Container::new(&variables);
    second.set("CONNECT_REST_ADVERTISED_HOST_NAME", "second");
    second.set(
        "CONNECT_CONTROL_PLANE_ENDPOINTS",
        &container.variables["TOWPATH_GRPC_ADDRESS"],
    );
    second.set_rest_port("CONNECT_REST_PORT");
    let mut worker = second.run(&binary("towpath-worker").unwrap());
    worker.wait_for_line("registered with", TIMEOUT).await.unwrap();
    let drain = format!(
        "/workers/connect:{}/drain",
        container.variables["CONNECT_REST_PORT"]
    );
    let (status, body) = second.rest.call(Method::PUT, &drain, None).await;
    assert!(status.is_success(), "{body}");
    let owner = || async {
        let status = second.rest.get("/connectors/datagen-pageviews/status").await;
        status["tasks"][0]["worker_id"].clone()
    };
    let expected = json!(format!("second:{}", second.variables["CONNECT_REST_PORT"]));
    wait_until_eq("the task's worker", TIMEOUT, expected, owner)
        .await
        .unwrap();
    grows().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_server_joins_a_node_whose_addresses_have_changed() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let variables = debezium_variables(services.kafka_bootstrap(), "growing");
    let mut first = Container::new("");
    let mut node = first.start("control plane is listening").await;
    assert!(node.terminate(TIMEOUT).await.unwrap().success());
    assert!(!node.output().unwrap().contains("Kafka"));

    // The same data directory, now for a server, at other ports.
    let data_dir = first.variables["TOWPATH_DATA_DIR"].clone();
    first.variables = Container::new(&variables).variables;
    first.set("TOWPATH_DATA_DIR", &data_dir);
    let _first_server = first.start(READY).await;

    let mut second = Container::new(&variables);
    second.set("TOWPATH_NODE_ID", "2");
    second.set("TOWPATH_JOIN", &first.variables["TOWPATH_GRPC_ADDRESS"]);
    let _second_server = second.start(READY).await;
    let workers = second.rest.get("/workers").await.to_string();
    for container in [&first, &second] {
        let port = container.variables["TOWPATH_REST_ADDRESS"]
            .rsplit(':')
            .next()
            .unwrap();
        assert!(workers.contains(&format!(":{port}\"")), "{workers}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_fails_if_the_volume_belongs_to_another_group() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut container = Container::new(&debezium_variables(services.kafka_bootstrap(), "regrouped"));
    let mut server = container.start(READY).await;
    assert_eq!(container.rest.get("/health").await["status"], "healthy");
    assert!(server.terminate(TIMEOUT).await.unwrap().success());

    container.set("GROUP_ID", &unique_name("other"));
    let server = container.start("the worker has not registered").await;
    let (status, health) = container.rest.call(Method::GET, "/health", None).await;
    assert_eq!(status.as_u16(), 503);
    assert!(health.to_string().contains("has not registered"), "{health}");
    let log = server.output().unwrap();
    assert!(log.contains("kcctl cluster identity"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_variables_are_reported_by_the_image_and_the_worker() {
    let container = Container::new("CONFIG_STORAGE_TOPIC=configs\nOFFSETS_STORAGE_TOPIC=offsets");
    let node = container.start("control plane is listening").await;
    let log = node.output().unwrap();
    assert!(log.contains("without a worker") && log.contains("OFFSET_STORAGE_TOPIC"));

    let container = Container::new("");
    let mut worker = container.run(&binary("towpath-worker").unwrap());
    assert_eq!(worker.wait(TIMEOUT).await.unwrap().code(), Some(2));
    assert!(worker.output().unwrap().contains("Usage: towpath-worker"));
}

#[tokio::test(flavor = "multi_thread")]
async fn plugin_variables_that_cannot_be_honored_are_reported() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut container = Container::new(&debezium_variables(services.kafka_bootstrap(), "optional"));
    let plugins = container.folder.path().join("optional");
    std::fs::create_dir_all(plugins.join("debezium-oracle")).unwrap();
    container.set("TOWPATH_OPTIONAL_PLUGIN_DIR", plugins.to_str().unwrap());
    let variables = [
        ("ENABLE_DEBEZIUM_ORACLE", "true", None),
        ("ENABLE_DEBEZIUM_DB2", "false", None),
        (
            "ENABLE_DEBEZIUM_SCRIPTING",
            "true",
            Some("debezium-scripting does not exist"),
        ),
        (
            "ENABLE_DEBEZIUM_MONGODB",
            "yes",
            Some("must be `true` or `false`"),
        ),
        ("ENABLE_DEBEZIUM_KC_REST_EXTENSION", "true", Some("not supported")),
    ];
    for (variable, value, _) in variables {
        container.set(variable, value);
    }

    let log = container.start(READY).await.output().unwrap();

    for (variable, _, reason) in variables {
        let line = log
            .lines()
            .find(|line| line.contains("WARN") && line.contains(variable));
        assert_eq!(line.is_some(), reason.is_some(), "{variable}: {log}");
        assert!(
            line.unwrap_or_default().contains(reason.unwrap_or_default()),
            "{log}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_warns_about_keys_that_variables_add_to_its_file() {
    const KEY: &str = "value.converter.schemas.enable";
    for (moved, is_warned) in [(String::new(), true), (format!("{KEY}=false"), false)] {
        let container = Container::new(
            "CONNECT_BOOTSTRAP_SERVERS=kafka.invalid:1\nCONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE=false",
        );
        let file = container.folder.path().join("worker.properties");
        // The worker exits before it connects, because the file lacks required keys.
        std::fs::write(&file, format!("bootstrap.servers=kafka.invalid:1\n{moved}")).unwrap();
        let mut worker = container.run_with(&binary("towpath-worker").unwrap(), Some(&file));
        worker.wait(TIMEOUT).await.unwrap();
        let log = worker.output().unwrap();
        let has_warning = log
            .lines()
            .any(|line| line.contains("WARN") && line.contains(KEY));
        assert_eq!(has_warning, is_warned, "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rest_login_of_the_server_cannot_be_bypassed() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut container = Container::new(&debezium_variables(services.kafka_bootstrap(), "login"));
    let passwords = container.folder.path().join("passwords");
    std::fs::write(&passwords, "ann: secret\n").unwrap();
    container.set(
        "CONNECT_REST_EXTENSION_BASIC_AUTH_FILE",
        passwords.to_str().unwrap(),
    );
    let mut server = container.start(READY).await;

    let (client, url) = (
        towpath_testkit::http::client(),
        format!("{}/connectors", container.rest.base),
    );
    assert_eq!(client.get(&url).send().await.unwrap().status(), 401);
    let as_ann = client.get(&url).basic_auth("ann", Some("secret"));
    assert_eq!(as_ann.send().await.unwrap().status(), 200);
    let grpc = &container.variables["TOWPATH_GRPC_ADDRESS"];
    let relayed = client
        .get(format!("http://{grpc}/towpath.v1.Rest/connectors"))
        .send()
        .await;
    assert!(!relayed.is_ok_and(|response| response.status().is_success()));
    assert!(server.terminate(TIMEOUT).await.unwrap().success());

    container.set("TOWPATH_JOIN", &free_address());
    let mut refused = container.start("protects only the REST port").await;
    assert_eq!(refused.wait(TIMEOUT).await.unwrap().code(), Some(64));
}
