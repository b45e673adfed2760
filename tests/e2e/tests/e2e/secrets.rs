//! Tests that secrets do not leak. Native and Java connectors run at the most verbose log level with secrets that
//! contain a marker string. The test then searches for the marker in everything that the cluster shows or stores.

use std::path::Path;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::http::{Mock, Request, reply};
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::Cluster;
use crate::java_plugins::worker_lines;
use crate::news_database::merge;
use crate::sequence_load::{connector, unique_name};
use crate::traces::exporting_to;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The marker in every value that comes from a config provider.
const PROVIDED: &str = "Pr0v1dedMarker";
/// The marker in every password that is written directly into a configuration.
const CLEAR: &str = "Cl3arMarker";
const PROVIDER: &str = "config.providers=file\nconfig.providers.file.class=FileConfigProvider\n";

/// A server that refuses the record `bad`, and quotes the client's credentials when it does.
struct Endpoint {
    server: Mock,
}

impl Endpoint {
    fn start() -> Self {
        let server = Mock::start(|request| {
            let status = if request.body == "bad" { 400 } else { 200 };
            let login = request.header("authorization").unwrap();
            reply(status, format!("you sent {login}"))
        });
        Self { server }
    }

    fn sink(&self, topic: &str, token: &str) -> Value {
        json!({
            "connector.class": "HttpSink", "topics": topic, "http.api.url": self.server.url,
            "headers": format!("Authorization: Bearer {token}"), "max.retries": "0",
            "key.converter": "StringConverter", "value.converter": "StringConverter",
        })
    }

    /// Returns the requests, each as `BODY AUTHORIZATION`, once there are `count` of them.
    async fn wait_for(&self, count: usize) -> Vec<String> {
        let have_come = || async { self.server.requests().len() >= count };
        wait_until("the requests", TIMEOUT, have_come).await.unwrap();
        let text = |seen: &Request| format!("{} {}", seen.text(), seen.header("authorization").unwrap());
        self.server.requests().iter().map(text).collect()
    }
}

fn reference(cluster: &Cluster, key: &str) -> String {
    format!("${{file:{}:{key}}}", cluster.file("secrets").display())
}

async fn produce(cluster: &Cluster, topic: &str, lines: &str) {
    std::fs::write(cluster.file("in.txt"), lines).unwrap();
    let mut source = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", topic));
    merge(&mut source, json!({ "tracing.sampling.ratio": "1" }));
    cluster.rest.create("lines", source).await;
}

/// Reads a file, or all files under a directory.
fn contents(path: &Path) -> String {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned(),
    }
}

fn assert_absent(markers: &[&str], place: &str, text: &str) {
    for marker in markers {
        let line = text.lines().find(|line| line.contains(marker));
        assert_eq!(line, None, "{marker} is in {place}");
    }
}

/// A native and a Java connector that log in with a marked name and password. Databases quote the name in their errors.
async fn database_connectors(cluster: &Cluster, services: &Services, topic: &str) -> [(String, Value); 2] {
    let (user, postgres) = (
        format!("{PROVIDED}{}", towpath_testkit::process_tag()),
        services.postgres(),
    );
    let secrets = format!("user={user}\ntoken={PROVIDED}-token\n");
    std::fs::write(cluster.file("secrets"), secrets).unwrap();
    let create = format!("CREATE ROLE \"{user}\" LOGIN SUPERUSER PASSWORD '{CLEAR}-db'");
    services
        .tool(Service::Postgres, &["-U", "postgres", "-c", &create])
        .await
        .unwrap();
    let (user, password, name) = (
        reference(cluster, "user"),
        format!("{CLEAR}-db"),
        topic.replace('-', "_"),
    );
    let url = format!(
        "jdbc:postgresql://{}:{}/app?password={password}",
        postgres.host, postgres.port
    );
    let native = json!({
        "connector.class": "JdbcSource", "connection.url": url, "connection.user": user,
        "mode": "bulk", "query": "SELECT 1 AS one", "topic.prefix": format!("{topic}-rows"),
    });
    let java = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "java.host": "shared",
        "database.hostname": postgres.host, "database.port": postgres.port.to_string(), "database.dbname": "app",
        "database.user": user, "database.password": password, "plugin.name": "pgoutput",
        "topic.prefix": name, "slot.name": name, "table.include.list": "public.none", "snapshot.mode": "initial_only",
        "slot.drop.on.stop": "true", "publication.autocreate.mode": "disabled",
    });
    [("native".to_owned(), native), ("java".to_owned(), java)]
}

/// Checks that the API leaks no secret in its responses about a connector, or when validating its configuration with a
/// wrong user.
async fn search_answers(cluster: &Cluster, name: &str, config: &Value) {
    for path in ["status", "diagnostics", "events", "logs", "offsets"] {
        let answer =
            towpath_testkit::http::get(format!("{}/connectors/{name}/{path}", cluster.rest.base)).await;
        let answer = answer.unwrap().error_for_status().unwrap().text().await.unwrap();
        assert_absent(&[PROVIDED, CLEAR], path, &answer);
    }
    for path in ["config", "tasks"] {
        let answer = cluster.rest.get(&format!("/connectors/{name}/{path}")).await;
        assert_absent(&[PROVIDED], path, &answer.to_string());
    }
    let mut wrong: Value = config.to_string().replace(":user}", ":token}").parse().unwrap();
    wrong["name"] = name.into();
    let path = format!(
        "/connector-plugins/{}/config/validate",
        config["connector.class"].as_str().unwrap()
    );
    let (status, answer) = cluster.rest.call(Method::PUT, &path, Some(&wrong)).await;
    assert_eq!(status, 200, "{answer}");
    assert_absent(&[PROVIDED], "a validation", &answer.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_do_not_leak_into_logs_traces_or_other_output() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::Otelcol])
        .await
        .unwrap();
    let mut environment = exporting_to(&services.otelcol().grpc);
    environment.push(("TOWPATH_LOG", "trace".to_owned()));
    let lines = worker_lines(&services, &["debezium-postgres"]).await + PROVIDER;
    let mut cluster = Cluster::launch_in(environment, services.kafka_bootstrap(), 1, &[], lines).await;
    let [topic, failing, tolerating, errors] =
        ["lines", "failing", "tolerating", "errors"].map(|name| unique_name(&format!("marked-{name}")));
    let endpoint = Endpoint::start();
    let mut connectors = Vec::from(database_connectors(&cluster, &services, &topic).await);
    let token = reference(&cluster, "token");
    let nowhere = cluster.file("missing").join(&token);
    connectors.push((
        failing.clone(),
        connector("FileStreamSink", &nowhere, ("topics", &topic)),
    ));
    let reports = cluster.file("reports");
    connectors.push((
        errors.clone(),
        connector("FileStreamSink", &reports, ("topics", &errors)),
    ));
    let mut sink = endpoint.sink(&topic, &format!("{CLEAR}-token"));
    merge(
        &mut sink,
        json!({ "reporter.error.topic.name": errors, "behavior.on.error": "log" }),
    );
    connectors.push((tolerating.clone(), sink));
    produce(&cluster, &topic, "good\nbad\n").await;
    for (name, config) in &connectors {
        cluster.rest.create(name, config.clone()).await;
    }
    cluster.rest.wait_running("native", 1).await;
    cluster.rest.wait_running("java", 1).await;
    let are_quoted = || async {
        let reports = std::fs::read_to_string(&reports).unwrap_or_default();
        reports.contains("you sent Bearer [hidden]") && cluster.rest.traces(&failing).await.contains(&token)
    };
    wait_until("the masked answers", TIMEOUT, are_quoted)
        .await
        .unwrap();

    for (name, config) in &connectors {
        search_answers(&cluster, name, config).await;
    }
    let backup = cluster.file("backup");
    let (code, _, errors) = cluster
        .kcctl(&["cluster", "backup", backup.to_str().unwrap()])
        .await;
    assert_eq!(code, Some(0), "{errors}");
    cluster.stop_worker(0).await;
    cluster.lose_control_plane();
    let traces = || contents(&services.otelcol().received);
    wait_until("the traces", TIMEOUT, || async { traces().contains(&failing) })
        .await
        .unwrap();
    assert_absent(&[PROVIDED, CLEAR], "a trace", &traces());
    assert_absent(&[PROVIDED, CLEAR], "a log", &cluster.logs());
    for stored in ["backup", "control-plane"] {
        let text = contents(&cluster.file(stored));
        assert!(text.contains(CLEAR), "{stored} cannot be searched as text");
        assert_absent(&[PROVIDED], stored, &text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_secret_reaches_a_running_task_unless_reload_is_off() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), PROVIDER.to_owned()).await;
    let topic = unique_name("rotated");
    std::fs::write(cluster.file("secrets"), "token=old").unwrap();
    produce(&cluster, &topic, "one\n").await;
    let (keeping, following) = (Endpoint::start(), Endpoint::start());
    for (endpoint, reload) in [(&keeping, "none"), (&following, "restart")] {
        let mut sink = endpoint.sink(&topic, &reference(&cluster, "token"));
        sink["config.action.reload"] = reload.into();
        cluster.rest.create(&format!("{topic}-{reload}"), sink).await;
        endpoint.wait_for(1).await;
    }
    std::fs::write(cluster.file("secrets"), "token=new").unwrap();
    let has_restarted = || async {
        let is_start = |line: &&str| line.contains("-restart-0") && line.ends_with("task started");
        cluster.logs().lines().filter(is_start).count() == 2
    };
    wait_until("the restart", TIMEOUT, has_restarted).await.unwrap();
    crate::file_connectors::append(&cluster.file("in.txt"), "two\n");
    assert_eq!(following.wait_for(2).await, ["one Bearer old", "two Bearer new"]);
    assert_eq!(keeping.wait_for(2).await, ["one Bearer old", "two Bearer old"]);

    std::fs::remove_file(cluster.file("secrets")).unwrap();
    let name = format!("{topic}-restart");
    cluster
        .rest
        .call(Method::POST, &format!("/connectors/{name}/tasks/0/restart"), None)
        .await;
    let has_failed = || async { cluster.rest.traces(&name).await.contains("Could not read") };
    wait_until("the task to miss its file", TIMEOUT, has_failed)
        .await
        .unwrap();
    std::fs::write(cluster.file("secrets"), "token=back").unwrap();
    cluster.rest.wait_running(&name, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_starts_only_once_its_provider_has_the_value() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), PROVIDER.to_owned()).await;
    let topic = unique_name("awaited");
    std::fs::write(cluster.file("secrets"), "other=1").unwrap();
    produce(&cluster, &topic, "one\n").await;
    let endpoint = Endpoint::start();
    let token = reference(&cluster, "token");

    cluster.rest.create(&topic, endpoint.sink(&topic, &token)).await;
    let path = format!("/connectors/{topic}/status");
    let is_named = || async {
        let (_, status) = cluster.rest.call(Method::GET, &path, None).await;
        status.to_string().contains(&format!("`headers` needs `{token}`"))
    };
    wait_until("the missing variable's name", TIMEOUT, is_named)
        .await
        .unwrap();

    std::fs::write(cluster.file("secrets"), "token=late").unwrap();
    assert_eq!(endpoint.wait_for(1).await, ["one Bearer late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_reach_only_the_allowed_hosts() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (allowed, other) = (Endpoint::start(), Endpoint::start());
    let lines = format!("connector.allowed.hosts={}", allowed.server.address);
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let topic = unique_name("allowed-hosts");
    produce(&cluster, &topic, "one\n").await;
    let changes = [
        json!({ "http.api.url": other.server.url }),
        json!({ "connector.class": "JdbcSink", "connection.url": format!("jdbc:postgresql://{}/", other.server.address) }),
        json!({ "connector.class": "ElasticsearchSink", "connection.url": other.server.url }),
        json!({ "value.converter": "io.confluent.connect.avro.AvroConverter", "value.converter.schema.registry.url": other.server.url }),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (name, mut config) = (format!("{topic}-{number}"), allowed.sink(&topic, "t"));
        merge(&mut config, change);
        let (status, answer) = cluster
            .rest
            .call(Method::PUT, &format!("/connectors/{name}/config"), Some(&config))
            .await;
        let names_the_key = |answer: Value| answer.to_string().contains("connector.allowed.hosts");
        if status.is_success() {
            let path = format!("/connectors/{name}/status");
            let has_failed = || async { names_the_key(cluster.rest.call(Method::GET, &path, None).await.1) };
            wait_until(&name, TIMEOUT, has_failed).await.unwrap();
        } else {
            assert!(names_the_key(answer.clone()), "{answer}");
        }
    }
    cluster.rest.create(&topic, allowed.sink(&topic, "t")).await;
    assert_eq!(allowed.wait_for(1).await, ["one Bearer t"]);
}
