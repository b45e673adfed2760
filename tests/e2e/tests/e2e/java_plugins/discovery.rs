//! What a worker finds on `plugin.path`, and which plugin a connector gets. The plugins are built from `tests/e2e/java`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_testkit::{Service, Services, repository_root, wait_until_eq};

use super::{STRING, TIMEOUT, kill_java, refusal, start, worker_lines};
use crate::cluster::Cluster;
use crate::news_database::merge;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

const GREETER: &str = "acme.Greeter";
const JDBC: &str = "io.aiven.connect.jdbc.JdbcSourceConnector";
/// An Oracle URL to which neither the native nor the Java connector connects.
const ORACLE: &str = "jdbc:oracle:thin:@db.invalid:1521/shop";

/// Builds plugins in a temporary folder.
struct Workshop {
    folder: TempDir,
    jdk: PathBuf,
    host: PathBuf,
}

impl Workshop {
    async fn new(services: &Services) -> Self {
        let ask =
            async |name| PathBuf::from(services.tool(Service::JavaPlugins, &[name]).await.unwrap().trim());
        Self {
            folder: tempfile::tempdir().unwrap(),
            jdk: ask("java").await,
            host: ask("host").await,
        }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn compile(&self, classes: &str, sources: &[&str]) {
        let folder = repository_root().join("tests/e2e/java");
        run(Command::new(self.jdk.join("bin/javac"))
            .args(["-J-XX:TieredStopAtLevel=1", "-encoding", "UTF-8", "-cp"])
            .arg(self.host.join("lib/*"))
            .arg("-d")
            .arg(self.at(classes))
            .args(sources.iter().map(|name| folder.join(format!("{name}.java")))));
    }

    fn pack(&self, jar: &str, classes: &str, names: &[&str]) {
        fs::create_dir_all(self.at(jar).parent().unwrap()).unwrap();
        run(Command::new(self.jdk.join("bin/jar"))
            .current_dir(self.at(classes))
            .arg("cf")
            .arg(self.at(jar))
            .args(names.iter().map(|name| format!("acme/{name}.class"))));
    }

    async fn cluster(&self, services: &Services, entries: &[&str]) -> Cluster {
        let entries: Vec<_> = entries
            .iter()
            .map(|name| self.at(name).display().to_string())
            .collect();
        start(services, &format!("plugin.path={}\n", entries.join(", "))).await
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

fn with(mut config: Value, more: Value) -> Value {
    merge(&mut config, more);
    config
}

fn shout() -> Value {
    json!({ "transforms": "shout", "transforms.shout.type": "acme.Shout" })
}

async fn expect<F: Future<Output = Value>>(
    cluster: &Cluster,
    what: &str,
    wanted: Value,
    look: impl FnMut() -> F,
) {
    if let Err(error) = wait_until_eq(what, TIMEOUT, wanted, look).await {
        panic!("{error}\n{}", cluster.logs());
    }
}

/// Returns the field `member` of each entry for `class` in the plugin list.
async fn listed(cluster: &Cluster, class: &str, member: &str) -> Value {
    let plugins = cluster.rest.get("/connector-plugins").await;
    let entries = plugins
        .as_array()
        .unwrap()
        .iter()
        .filter(|plugin| plugin["class"] == class);
    entries.map(|plugin| plugin[member].clone()).collect()
}

async fn expect_lines(cluster: &Cluster, file: &Path, wanted: &[&str]) {
    let lines = || async {
        fs::read_to_string(file)
            .unwrap_or_default()
            .lines()
            .collect::<Value>()
    };
    expect(cluster, "the greetings", json!(wanted), lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plugins_and_versions_are_isolated_and_discovered_without_a_restart() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let shop = Workshop::new(&services).await;
    shop.compile("old", &["old/Words", "Greeter"]);
    shop.compile("new", &["new/Words", "Greeter", "Shout"]);
    shop.pack(
        "plugins/greeter/greeter.jar",
        "old",
        &["Greeter", "Greeter$Greeting"],
    );
    shop.pack("plugins/greeter/lib/words.jar", "old", &["Words"]);
    shop.pack("shout.jar", "new", &["Shout", "Words"]);
    fs::write(shop.at("plugins/damaged.jar"), "no jar").unwrap();
    let cluster = shop
        .cluster(&services, &["missing", "plugins", "shout.jar"])
        .await;
    let versions = || listed(&cluster, GREETER, "version");
    assert_eq!(versions().await, json!(["1.9"]));
    let (logs, missing) = (cluster.logs(), shop.at("missing").display().to_string());
    let is_warning = |line: &&str| line.contains("does not exist") && line.contains(&missing);
    assert_eq!(logs.lines().filter(is_warning).count(), 1, "{logs}");

    // The source needs the old library and its transform the new one.
    let (topic, output) = (unique_name("java-greetings"), cluster.file("out.txt"));
    let greeter = json!({ "connector.class": GREETER, "topic.prefix": topic, "value.converter": STRING });
    cluster.rest.create("first", with(greeter.clone(), shout())).await;
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    cluster.rest.create(&topic, sink).await;
    let lines = ["HELLO FROM FIRST", "hi from newest", "hello from pinned"];
    expect_lines(&cluster, &output, &lines[..1]).await;

    // Add a plugin as a symbolic link to a folder of class files. A restart of the first task would show as a second
    // greeting.
    symlink(shop.at("new"), shop.at("plugins/linked")).unwrap();
    expect(&cluster, "both versions", json!(["1.9", "1.10"]), versions).await;
    let keys = cluster.rest.get("/connector-plugins/Greeter/config").await;
    assert_eq!(
        keys[1]["default_value"], "hi",
        "the keys are those of the newest version"
    );
    cluster.rest.create("newest", greeter.clone()).await;
    expect_lines(&cluster, &output, &lines[..2]).await;
    cluster
        .rest
        .create(
            "pinned",
            with(greeter, json!({ "connector.plugin.version": "1.9" })),
        )
        .await;
    expect_lines(&cluster, &output, &lines).await;

    fs::remove_file(shop.at("plugins/linked")).unwrap();
    expect(&cluster, "the remaining version", json!(["1.9"]), versions).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transform_loads_from_the_connector_folder_unless_a_version_is_pinned() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let shop = Workshop::new(&services).await;
    shop.compile("plugins/a-newer", &["new/Words", "Sign"]);
    shop.compile("plugins/greeter", &["old/Words", "Greeter", "Sign"]);
    let cluster = shop.cluster(&services, &["plugins"]).await;
    let (topic, output) = (unique_name("java-signed"), cluster.file("out.txt"));
    let signed = json!({
        "connector.class": GREETER, "topic.prefix": topic, "value.converter": STRING,
        "transforms": "sign", "transforms.sign.type": "acme.Sign",
    });
    cluster.rest.create("beside", signed.clone()).await;
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    cluster.rest.create(&topic, sink).await;
    expect_lines(&cluster, &output, &["1.9"]).await;
    let pinned = with(signed, json!({ "transforms.sign.plugin.version": "1.10" }));
    cluster.rest.create("pinned", pinned).await;
    expect_lines(&cluster, &output, &["1.9", "1.10"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plugin_that_failed_to_load_is_rejected_with_the_cause() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let shop = Workshop::new(&services).await;
    shop.compile(
        "plugins/groß",
        &[
            "new/Words",
            "Greeter",
            "JdbcSourceConnector",
            "Shout",
            "Unlicensed",
        ],
    );
    let at = |name: &str| shop.at("plugins/groß").join(name);
    // Mark the transform as compiled for Java 99.
    let mut class = fs::read(at("acme/Shout.class")).unwrap();
    class[7] = 44 + 99;
    fs::write(at("acme/Shout.class"), class).unwrap();
    // Move the JDBC connector's superclass to another plugin, and mark it in the same way.
    let mut class = fs::read(at("acme/Greeter.class")).unwrap();
    class[7] = 44 + 98;
    fs::create_dir_all(shop.at("plugins/other/acme")).unwrap();
    fs::write(shop.at("plugins/other/acme/Greeter.class"), class).unwrap();
    fs::remove_file(at("acme/Greeter.class")).unwrap();
    fs::create_dir_all(at("META-INF/services")).unwrap();
    let manifest = at("META-INF/services/org.apache.kafka.connect.source.SourceConnector");
    fs::write(manifest, format!("{JDBC} # comment")).unwrap();

    let lines =
        worker_lines(&services, &[]).await + &format!("plugin.path={}\n", shop.at("plugins").display());
    let no_locale = ["LC_ALL", "LC_CTYPE", "LANG"].map(|name| (name, String::new()));
    let cluster = Cluster::launch_in(no_locale.to_vec(), services.kafka_bootstrap(), 1, &[], lines).await;
    assert_eq!(listed(&cluster, GREETER, "version").await, json!([]));
    let source = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", "unused"));
    for (more, expected) in [
        (shout(), "groß, but failed to load: it needs Java 99"),
        (json!({ "connector.class": "Greeter" }), "it needs Java 98"),
        (
            json!({ "value.converter": "acme.Unlicensed" }),
            "no license for Müller",
        ),
        (
            json!({ "connector.class": JDBC, "java.host": "shared" }),
            "acme.Greeter). Add its jar",
        ),
    ] {
        let refused = refusal(
            &cluster,
            &json!({ "name": "a", "config": with(source.clone(), more) }),
        )
        .await;
        assert!(refused.contains(expected), "{expected}: {refused}");
    }
    assert!(!cluster.logs().contains("name the parent"));
}

/// Waits until the connector runs with `implementation`. The reported version comes from the code that actually runs.
async fn expect_implementation(cluster: &Cluster, name: &str, implementation: &str) {
    let version = if implementation == "java" {
        "1.9"
    } else {
        env!("CARGO_PKG_VERSION")
    };
    let path = format!("/connectors/{name}/status");
    let shown = || async {
        let (_, status) = cluster.rest.call(Method::GET, &path, None).await;
        json!([
            status["implementation"],
            status["connector"]["version"],
            status["connector"]["state"]
        ])
    };
    expect(cluster, name, json!([implementation, version, "RUNNING"]), shown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_connector_prefers_native_and_existing_connector_keeps_its_implementation() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let shop = Workshop::new(&services).await;
    shop.compile("plugins/jdbc", &["old/Words", "Greeter", "JdbcSourceConnector"]);
    let mut cluster = shop.cluster(&services, &["plugins"]).await;
    assert_eq!(
        listed(&cluster, JDBC, "implementation").await,
        json!(["native", "java"])
    );
    fs::write(shop.at("shop.db"), "").unwrap();
    let sqlite = json!({
        "connector.class": JDBC, "connection.url": format!("jdbc:sqlite:{}", shop.at("shop.db").display()),
        "mode": "bulk", "query": "SELECT 1 AS one", "topic.prefix": unique_name("java-choice"),
    });
    let oracle = json!({ "connection.url": ORACLE });
    for (name, more, implementation) in [
        ("sqlite", json!({}), "native"),
        ("oracle", oracle.clone(), "java"),
        ("java-only-key", json!({ "greeting": "hey" }), "java"),
        ("by-version", json!({ "connector.plugin.version": "1.9" }), "java"),
        ("by-host", json!({ "java.host": "shared" }), "java"),
    ] {
        cluster.rest.create(name, with(sqlite.clone(), more)).await;
        expect_implementation(&cluster, name, implementation).await;
    }
    let forced = with(
        sqlite.clone(),
        json!({ "connector.plugin.version": "1.9", "java.host": "none" }),
    );
    let refused = refusal(&cluster, &json!({ "name": "forced", "config": forced })).await;
    assert!(refused.contains("1.9 is not native"), "{refused}");

    cluster.kill_control_plane().await;
    let put = async |name: &str, more: Value| {
        let (path, config) = (format!("/connectors/{name}/config"), with(sqlite.clone(), more));
        cluster.rest.call(Method::PUT, &path, Some(&config)).await
    };
    let (status, body) = put("sqlite", oracle).await;
    assert!(
        status == 400 && body.to_string().contains("set `java.host"),
        "{body}"
    );
    for (name, more, implementation) in [
        ("oracle", json!({}), "java"),
        ("by-host", json!({}), "native"),
        ("by-version", json!({ "java.host": "none" }), "native"),
    ] {
        let (status, body) = put(name, more).await;
        assert_eq!(status, 200, "{body}");
        expect_implementation(&cluster, name, implementation).await;
    }
    let stored = cluster.rest.get("/connectors/oracle/config").await;
    assert_eq!(stored, with(sqlite, json!({ "name": "oracle" })));
    let (_, plugins, _) = cluster.kcctl(&["get", "plugins"]).await;
    assert!(plugins.contains("1.9 (java)"), "{plugins}");
    let (_, described, _) = cluster.kcctl(&["describe", "connector", "oracle"]).await;
    let is_shown = |line: &str| line.starts_with("Implementation") && line.trim_end().ends_with("java");
    assert!(described.lines().any(is_shown), "{described}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_the_transform_jvm_skips_no_records_despite_error_tolerance() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let shop = Workshop::new(&services).await;
    shop.compile("plugins/shout", &["new/Words", "Shout"]);
    let cluster = shop.cluster(&services, &["plugins"]).await;
    let (input, output, topic) = (
        cluster.file("in.txt"),
        cluster.file("out.txt"),
        unique_name("java-shouted"),
    );
    let numbers = Numbers::write_to(&input);
    let tolerant = with(shout(), json!({ "errors.tolerance": "all" }));
    let source = connector("FileStreamSource", &input, ("topic", &topic));
    cluster
        .rest
        .create("numbers", with(source, tolerant.clone()))
        .await;
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    cluster.rest.create(&topic, with(sink, tolerant)).await;
    let arrivals = Arrivals::at(&output);
    arrivals.wait_for_more(200).await;
    kill_java(&cluster.workers[0]);
    arrivals.wait_for_more(200).await;
    arrivals.expect_at_least_once(numbers.stop().await).await;
}
