//! Tests of how a request for configuration keys finds its plugin by name and version.

use serde_json::json;
use towpath_wire::v1;

use crate::cluster::{Answer, Cluster};
use crate::worker::{ScriptedWorker, WorkerOptions};

const ROUTER: &str = "org.apache.kafka.connect.transforms.RegexRouter";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

async fn keys(cluster: &Cluster, plugin: &str, version: &str) -> Answer {
    let path = format!("/connector-plugins/{plugin}/config?version={version}");
    cluster.get(&path).await
}

#[tokio::test]
async fn config_key_lookup_rejects_unknown_and_unsupported_plugins() {
    let (cluster, _worker) = Cluster::with_worker().await;
    for name in ["nope.Nope", "Key", "Cast"] {
        let answer = keys(&cluster, name, "latest").await;
        answer.assert_error(404, &format!("Unknown plugin {name}."));
    }
    for name in [
        "FileConfigProvider",
        "File",
        "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        "All",
        "BasicAuthSecurityRestExtension",
    ] {
        let message = format!(
            "Invalid plugin class {name}. Valid types are sink, source, converter, header_converter, transformation, predicate."
        );
        keys(&cluster, name, "latest").await.assert_error(400, &message);
    }
    let outer = keys(&cluster, "org.apache.kafka.connect.transforms.Cast", "latest").await;
    outer.assert_error(500, "Instantiation error");
    cluster.stop().await;
}

#[tokio::test]
async fn config_key_lookup_accepts_a_version_or_range() {
    let (cluster, _worker) = Cluster::with_worker().await;
    for version in ["4.3.1", "latest", "", "[4,5)"] {
        let answer = keys(&cluster, "RegexRouter", version).await;
        assert_eq!(answer.body[0]["name"], "regex", "{version}: {answer:?}");
    }
    for (class, version, range, available) in [
        (ROUTER, "1.0", "[1.0,1.0]", "4.3.1"),
        (JSON, "[1,2]", "[1,2]", "4.3.1, 4.3.1"),
    ] {
        let message = format!(
            "Plugin {class} not found that matches the version range {range}, available versions: [{available}]"
        );
        keys(&cluster, class, version).await.assert_error(400, &message);
    }
    let invalid = keys(&cluster, "JsonConverter", "[1,").await;
    invalid.assert_error(400, "Invalid version specification: [1,");
    cluster.stop().await;
}

#[tokio::test]
async fn config_key_lookup_selects_the_newest_version_in_a_range() {
    let cluster = Cluster::in_memory().await;
    let plugin = |version: &str| v1::RegisteredPlugin {
        class: "a.Route".to_owned(),
        r#type: "transformation".to_owned(),
        version: version.to_owned(),
        keys_json: json!([{"name": version}]).to_string(),
        ..v1::RegisteredPlugin::default()
    };
    let options = WorkerOptions {
        plugins: ["1.9", "1.10", "2.0"].map(plugin).into(),
        ..WorkerOptions::named("worker-1:8083")
    };
    let _worker = ScriptedWorker::start(cluster.grpc, options).await;
    let answer = keys(&cluster, "a.Route", "[1,2)").await;
    assert_eq!(answer.body, json!([{"name": "1.10"}]));
    cluster.stop().await;
}
