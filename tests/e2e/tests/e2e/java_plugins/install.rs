//! `towpath plugin install` next to a running worker that has no `plugin.path` and no Java host.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use towpath_testkit::http::{Mock, reply};
use towpath_testkit::{Process, Service, Services};

use super::{STRING, TIMEOUT, refusal, until};
use crate::cluster::{Cluster, Environment};
use crate::programs::program;
use crate::sequence_load::{connector, unique_name};

const COORDINATES: &str = "org.mongodb.kafka:mongo-kafka-connect:2.0.1";
const CLASS: &str = "com.mongodb.kafka.connect.MongoSourceConnector";

pub(super) async fn tool_path(services: &Services, service: Service, name: &str) -> PathBuf {
    services.tool(service, &[name]).await.unwrap().trim().into()
}

/// The environment of a user with an empty home directory. Maven still finds the jars that the tests have fetched,
/// because Java takes the home directory from the user database.
pub(super) async fn environment(services: &Services, home: &Path) -> Environment {
    let jdk = tool_path(services, Service::JavaPlugins, "java").await;
    vec![
        ("HOME", home.display().to_string()),
        // `tests/run` sets this to the empty value, which turns the default folders off.
        ("TOWPATH_PLUGIN_DIR", home.join("plugins").display().to_string()),
        ("JAVA_HOME", jdk.display().to_string()),
        ("MAVEN_OPTS", "-XX:TieredStopAtLevel=1".to_owned()),
    ]
}

/// Returns the command's output, as an error if it failed.
pub(super) async fn install(
    services: &Services,
    repository_of: Service,
    log: PathBuf,
    environment: Environment,
    coordinates: &str,
) -> Result<String, String> {
    let files = tool_path(services, repository_of, "repository").await;
    let repository = Mock::start(move |request| {
        let content = fs::read(files.join(request.uri.path().trim_start_matches('/')));
        content.map_or_else(|_| reply(404, ""), |content| reply(200, content))
    });
    let maven = tool_path(services, Service::JavaPlugins, "maven").await;
    let path = std::env::var_os("PATH").unwrap();
    let mut command = program("towpath");
    command
        .args(["plugin", "install", coordinates, "--repository", &repository.url])
        .envs(environment)
        .env("PATH", format!("{}:{}", maven.display(), path.display()))
        .env("NO_PROXY", "127.0.0.1");
    let mut process = Process::spawn(command, log).unwrap();
    let status = process.wait(TIMEOUT * 3).await.unwrap();
    let output = process.output().unwrap();
    if status.success() { Ok(output) } else { Err(output) }
}

#[tokio::test(flavor = "multi_thread")]
async fn installed_mongodb_connector_moves_records_without_a_worker_restart() {
    let services = Services::require(&[Service::Kafka, Service::MongoDb])
        .await
        .unwrap();
    let home = tempfile::tempdir().unwrap();
    let environment = environment(&services, home.path()).await;
    let lines = "java.options=-Xmx256m -XX:TieredStopAtLevel=1\n".to_owned();
    let cluster = Cluster::launch_in(environment.clone(), services.kafka_bootstrap(), 1, &[], lines).await;
    let database = unique_name("shop");
    let source = json!({
        "connector.class": CLASS,
        "connection.uri": services.mongodb_uri(),
        "database": database,
        "collection": "orders",
        "startup.mode": "copy_existing",
        "publish.full.document.only": "true",
        "key.converter": STRING,
        "value.converter": STRING,
    });
    let message = refusal(&cluster, &json!({ "name": "orders", "config": source })).await;
    let (artifact, _version) = COORDINATES.rsplit_once(':').unwrap();
    assert!(
        message.contains(&format!("`towpath plugin install {artifact}`")),
        "{message}"
    );

    let log = cluster.file("install.log");
    let output = install(&services, Service::MongoDb, log, environment.clone(), COORDINATES).await;
    let output = output.unwrap();
    assert!(
        output.contains("Building the Java host") && output.contains(CLASS),
        "{output}"
    );
    let without_driver = format!("{COORDINATES}:jar");
    let log = cluster.file("plain.log");
    let error = install(&services, Service::MongoDb, log, environment, &without_driver).await;
    let error = error.unwrap_err();
    assert!(error.contains("no usable connector"), "{error}");
    let is_listed = || async {
        cluster
            .rest
            .get("/connector-plugins")
            .await
            .to_string()
            .contains(CLASS)
    };
    until(&cluster, "the worker to list the connector", is_listed).await;

    let insert = async |item: &str| {
        let statement = format!("client['{database}'].orders.insert_one({{'_id': '{item}'}})");
        services.tool(Service::MongoDb, &[&statement]).await.unwrap();
    };
    insert("anchor").await;
    cluster.rest.create("orders", source).await;
    let copy = cluster.file("orders.txt");
    let mut sink = connector("FileStreamSink", &copy, ("topics", &format!("{database}.orders")));
    let more = json!({ "key.converter": STRING, "value.converter": STRING, "consumer.override.metadata.max.age.ms": "1000" });
    crate::news_database::merge(&mut sink, more);
    cluster.rest.create("orders-copy", sink).await;
    let documents = || -> Vec<Value> {
        let text = fs::read_to_string(&copy).unwrap_or_default();
        text.lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    };
    let copied = || async { documents() == [json!({ "_id": "anchor" })] };
    until(&cluster, "the existing document", copied).await;
    insert("rope").await;
    let streamed = || async { documents() == [json!({ "_id": "anchor" }), json!({ "_id": "rope" })] };
    until(&cluster, "the document from the change stream", streamed).await;
}
