//! The conformance tests that need a worker. They cover every sink that the worker lists, native or Java, so a new sink
//! fails them until it has an entry in `Destinations::broken`.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use towpath_testkit::http::{Mock, reply};
use towpath_testkit::objects::{Directory, Store};
use towpath_testkit::services::Database;
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::dead_letters::tolerant;
use crate::java_plugins::worker_lines;
use crate::news_database::merge;
use crate::sequence_load::{connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(120);
const JAVA_SINK: &str = "towpath.tests.PickySink";
const RECORD: &str =
    r#"{"schema":{"type":"struct","fields":[{"field":"n","type":"int32"}]},"payload":{"n":1}}"#;

/// External systems that pass a sink's validation but cannot store any record of `topic`.
struct Destinations {
    cluster: Cluster,
    services: Services,
    topic: String,
    /// An HTTP endpoint that responds with 401 to every request.
    endpoint: Mock,
}

impl Destinations {
    async fn start(name: &str) -> Self {
        let needed = [
            Service::Kafka,
            Service::OpenSearch,
            Service::Postgres,
            Service::ClickHouse,
        ];
        let services = Services::require(&needed).await.unwrap();
        let lines = worker_lines(&services, &["picky"]).await;
        let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
        let topic = unique_name(name);
        let index = format!("{}/{topic}", services.opensearch_url());
        let client = towpath_testkit::http::client();
        for request in [client.put(&index), client.post(format!("{index}/_close"))] {
            request.send().await.unwrap().error_for_status().unwrap();
        }
        // An empty file is an SQLite database without tables.
        std::fs::write(cluster.file("empty.db"), "").unwrap();
        Self {
            cluster,
            services,
            topic,
            endpoint: Mock::start(|_| reply(401, "")),
        }
    }

    async fn sink_classes(&self) -> Vec<String> {
        let plugins = self.cluster.rest.get("/connector-plugins").await;
        let sinks = plugins
            .as_array()
            .unwrap()
            .iter()
            .filter(|plugin| plugin["type"] == "sink");
        let classes: Vec<_> = sinks
            .map(|sink| sink["class"].as_str().unwrap().to_owned())
            .collect();
        assert!(classes.iter().any(|class| class == JAVA_SINK), "{classes:?}");
        // The other Java test sinks are probes, which have no destination.
        let is_probe = |class: &String| class.starts_with("towpath.tests.") && class != JAVA_SINK;
        classes.into_iter().filter(|class| !is_probe(class)).collect()
    }

    async fn broken(&self, class: &str) -> Value {
        let mut config = match class.rsplit('.').next().unwrap() {
            "FileStreamSinkConnector" | "PickySink" => {
                json!({"file": self.cluster.file("no-folder/out.txt")})
            }
            "JdbcSinkConnector" if class.starts_with("io.debezium.") => {
                let Database {
                    host,
                    port,
                    user,
                    password,
                    ..
                } = self.services.postgres();
                json!({"connection.url": format!("jdbc:postgresql://{host}:{port}/app?user={user}&password={password}")})
            }
            "JdbcSinkConnector" => {
                json!({"connection.url": format!("jdbc:sqlite:{}", self.cluster.file("empty.db").display())})
            }
            "ElasticsearchSinkConnector" | "OpenSearchSinkConnector" => json!({
                "connection.url": self.services.opensearch_url(), "key.ignore": "true", "schema.ignore": "true",
                "max.retries": "0",
            }),
            "ClickHouseCopySinkConnector" => {
                let server = self.services.clickhouse_url().replace("http:", "clickhouse:");
                json!({
                    "connection.url": format!("{server}/broken"), "connection.user": "app",
                    "connection.password": "secret", "copy.ordered": "true", "copy.source": "lines",
                })
            }
            "HttpSinkConnector" if class.starts_with("io.aiven.") => {
                json!({"http.url": self.endpoint.url, "http.authorization.type": "none", "max.retries": "0"})
            }
            "HttpSinkConnector" => json!({"http.api.url": self.endpoint.url, "max.retries": "0"}),
            "S3SinkConnector" => unusable_format(Store::S3).await,
            "GcsSinkConnector" => unusable_format(Store::GcsOnMinio).await,
            "AzureBlobStorageSinkConnector" => unusable_format(Store::Azure).await,
            "AivenKafkaConnectS3SinkConnector" => {
                let s3 = Directory::new(Store::S3).await.unwrap().config();
                json!({
                    "aws.s3.endpoint": s3["store.url"], "aws.s3.bucket.name": "no-such-bucket", "format.output.type": "jsonl",
                    "aws.access.key.id": s3["aws.access.key.id"], "aws.secret.access.key": s3["aws.secret.access.key"],
                })
            }
            _ => panic!("add a broken destination for {class}"),
        };
        merge(
            &mut config,
            json!({"connector.class": class, "topics": self.topic}),
        );
        config
    }
}

/// A configuration that cannot write any record: Parquet needs structs, but the converter produces strings.
async fn unusable_format(store: Store) -> Value {
    let mut config = Directory::new(store).await.unwrap().config();
    let format =
        json!({"format.class": "ParquetFormat", "flush.size": "1", "value.converter": "StringConverter"});
    merge(&mut config, format);
    config
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sink_skips_or_commits_a_record_while_its_pipeline_is_broken() {
    let destinations = Destinations::start("broken").await;
    let Destinations { cluster, topic, .. } = &destinations;
    std::fs::write(cluster.file("in.txt"), format!("{RECORD}\n").repeat(10)).unwrap();
    let source = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", topic));
    cluster.rest.create("lines", source).await;
    let mut names = Vec::new();
    for class in destinations.sink_classes().await {
        let dead_letters = tolerant(&format!("{topic}-dead"));
        for (suffix, errors) in [
            ("skip", json!({"errors.tolerance": "all"})),
            ("dlq", dead_letters),
        ] {
            let mut config = destinations.broken(&class).await;
            merge(&mut config, errors);
            // An ordered copy never skips a record, so it refuses these settings.
            if config["copy.ordered"] == "true" {
                let path = "/connectors/ordered/config";
                let (status, answer) = cluster.rest.call(Method::PUT, path, Some(&config)).await;
                assert_eq!(status, StatusCode::BAD_REQUEST, "{class}: {answer}");
                assert!(
                    answer.to_string().contains("no record may be skipped"),
                    "{class}: {answer}"
                );
                continue;
            }
            names.push(unique_name(&format!("{class}-{suffix}")));
            cluster.rest.create(names.last().unwrap(), config).await;
        }
    }
    for name in &names {
        let path = format!("/connectors/{name}");
        let has_trace = || async {
            let (_, status) = cluster
                .rest
                .call(Method::GET, &format!("{path}/status"), None)
                .await;
            status["tasks"][0]["trace"].is_string()
        };
        wait_until(&format!("{name} to fail or wait"), TIMEOUT, has_trace)
            .await
            .unwrap();
        let diagnostics = cluster.rest.get(&format!("{path}/diagnostics")).await.to_string();
        assert!(
            !diagnostics.contains("SKIPPED") && !diagnostics.contains("DEAD_LETTER"),
            "{name}: {diagnostics}"
        );
        // The final commit on stop must not skip an unwritten record either.
        cluster
            .rest
            .call(Method::PUT, &format!("{path}/stop"), None)
            .await;
        let offsets = cluster.rest.get(&format!("{path}/offsets")).await;
        let mut committed = offsets["offsets"].as_array().unwrap().iter();
        assert!(
            committed.all(|entry| entry["offset"]["kafka_offset"] == 0),
            "{name}: {offsets}"
        );
    }
    let lags = || async {
        let overview = cluster.rest.get("/overview").await;
        let connectors = overview["connectors"].as_array().unwrap().iter();
        let sinks = connectors.filter(|connector| connector["type"] == "sink");
        sinks.map(|sink| sink["lag"].as_u64()).collect::<Vec<_>>()
    };
    wait_until_eq(
        "the lag of the stopped sinks",
        TIMEOUT,
        vec![Some(10); names.len()],
        lags,
    )
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_sink_warns_of_misspelled_keys_and_rejects_interceptors() {
    let destinations = Destinations::start("typos").await;
    let cluster = &destinations.cluster;
    for class in destinations.sink_classes().await {
        let keys = cluster
            .rest
            .get(&format!("/connector-plugins/{class}/config"))
            .await;
        let names = keys
            .as_array()
            .unwrap()
            .iter()
            .map(|key| key["name"].as_str().unwrap());
        let mut config = destinations.broken(&class).await;
        let is_common = |name: &str| ["connector.class", "topics", "value.converter"].contains(&name);
        let own = names
            .filter(|name| config.get(name).is_some() && !is_common(name))
            .min()
            .unwrap();
        config["name"] = json!("typos");
        let path = format!("/connector-plugins/{class}/config/validate?warnings=true");
        let (_, answer) = cluster.rest.call(Method::PUT, &path, Some(&config)).await;
        let mut warnings = answer["warnings"].as_array().unwrap().iter();
        assert!(
            warnings.all(|warning| warning["kind"] != "UNKNOWN"),
            "{class}: {}",
            answer["warnings"]
        );

        // Put the typo at the front, because a sink may forward all keys with a certain prefix to its driver.
        let mut renamed = config.clone();
        renamed[format!("x{own}")] = renamed.as_object_mut().unwrap().remove(own).unwrap();
        let (_, answer) = cluster.rest.call(Method::PUT, &path, Some(&renamed)).await;
        let warnings = answer["warnings"].to_string();
        assert!(
            warnings.contains(&format!("did you mean `{own}`")),
            "{class}: {warnings}"
        );

        config["errors.tolerence"] = json!("all");
        let file = cluster.file("sink.json");
        std::fs::write(&file, json!({"name": "typos", "config": config}).to_string()).unwrap();
        let (code, _, warnings) = cluster
            .kcctl(&["apply", "--dry-run", "-f", file.to_str().unwrap()])
            .await;
        assert_eq!(code, Some(0), "{class}: {warnings}");
        assert!(
            warnings.contains("did you mean `errors.tolerance`"),
            "{class}: {warnings}"
        );

        config["consumer.override.interceptor.classes"] = json!("com.example.Decrypt");
        let (status, answer) = cluster
            .rest
            .call(Method::PUT, "/connectors/typos/config", Some(&config))
            .await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{class}: {answer}");
        assert!(
            answer.to_string().contains("interceptor.classes"),
            "{class}: {answer}"
        );
    }
}
