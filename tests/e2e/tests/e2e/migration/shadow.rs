//! `kcctl migrate shadow` beside a real Kafka Connect.

mod databases;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Process, Service, Services};

use super::{Machine, TIMEOUT, lines};
use crate::java_plugins::worker_lines;
use crate::news_database::merge;
use crate::programs::program;
use crate::sequence_load::unique_name;

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const TRANSFORMS: &str = "org.apache.kafka.connect.transforms";

/// Kafka Connect and Towpath, side by side.
struct Clusters {
    old: Machine,
    new: Machine,
    commands: Cell<usize>,
}

/// A running `kcctl migrate shadow`.
struct Command(Process);

fn configure(machine: &Machine, settings: &str) {
    let file = machine.folder.path().join("worker.properties");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, text + settings).unwrap();
}

/// Links the plugins' jars into `plugin_path`, except for the Jackson of Debezium's JDBC sink. Hibernate fails with
/// it, because it also finds Kafka Connect's Jackson modules.
async fn install(services: &Services, plugins: &[&str], plugin_path: &Path) {
    std::fs::create_dir(plugin_path).unwrap();
    for plugin in plugins {
        let printed = services.tool(Service::JavaPlugins, &["plugins", plugin]).await;
        let original = Path::new(printed.unwrap().trim()).join(plugin);
        std::fs::create_dir(plugin_path.join(plugin)).unwrap();
        for jar in original.read_dir().unwrap().map(Result::unwrap) {
            let name = jar.file_name();
            if *plugin != "debezium-jdbc" || !name.to_string_lossy().starts_with("jackson-") {
                symlink(jar.path(), plugin_path.join(plugin).join(name)).unwrap();
            }
        }
    }
}

impl Clusters {
    /// Only Kafka Connect has the Java `plugins`.
    async fn start(services: &Services, name: &str, plugins: &[&str]) -> Self {
        let machine = |side| {
            Machine::new(
                services.kafka_bootstrap(),
                &unique_name(&format!("{name}-{side}")),
            )
        };
        let [mut old, mut new] = ["old", "new"].map(machine);
        let plugin_path = old.folder.path().join("plugins");
        install(services, plugins, &plugin_path).await;
        let settings = "plugin.discovery=service_load\noffset.flush.interval.ms=2000";
        configure(
            &old,
            &format!("plugin.path={}\n{settings}\n", plugin_path.display()),
        );

        tokio::join!(old.start_java(), new.start_towpath());
        Self {
            old,
            new,
            commands: Cell::new(0),
        }
    }

    async fn create(&self, name: &str, config: Value) {
        self.old.rest.create(name, config).await;
        self.old.rest.wait_running(name, 1).await;
    }

    fn shadow(&self, arguments: &[&str]) -> Command {
        let mut command = program("kcctl");
        command.args(["migrate", "shadow", "-o", "json"]).args(arguments);
        command.args(["--connect", &self.old.rest.base, "--cluster", &self.new.rest.base]);
        self.commands.update(|count| count + 1);
        let log = self
            .new
            .folder
            .path()
            .join(format!("shadow-{}", self.commands.get()));
        Command(Process::spawn(command, log).unwrap())
    }
}

impl Command {
    async fn wait_until_comparing(&mut self) {
        self.0.wait_for_line("comparing (", TIMEOUT).await.unwrap();
    }

    /// Returns the result of each connector.
    async fn finish(mut self, code: i32) -> Vec<Value> {
        let status = self.0.wait(3 * TIMEOUT).await.unwrap();
        let output = self.0.output().unwrap();
        println!("{output}");
        assert_eq!(status.code(), Some(code), "{output}");
        let document = output
            .lines()
            .skip_while(|line| !line.starts_with('['))
            .collect::<String>();
        let mut values = serde_json::Deserializer::from_str(&document).into_iter();
        values.next().expect(&output).unwrap()
    }
}

/// Returns the count of each field that differs.
fn differences(shadow: &Value) -> BTreeMap<&str, u64> {
    let differences = shadow["differences"].as_array().unwrap().iter();
    differences
        .map(|found| (found["field"].as_str().unwrap(), found["count"].as_u64().unwrap()))
        .collect()
}

/// Kafka Connect's source drops its records, and the test writes them with faults instead.
#[tokio::test(flavor = "multi_thread")]
async fn shadow_reports_missing_extra_and_reordered_records_and_writes_none() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut clusters = Clusters::start(&services, "planted", &[]).await;
    let [topic, name] = ["planted", "planted-source"].map(unique_name);
    let topics = services.topics();
    topics.create(&topic, 1, "delete").await.unwrap();
    let file = clusters.old.folder.path().join("in.txt");
    std::fs::write(&file, "").unwrap();
    let mut config = clusters
        .old
        .config("FileStreamSource", "in.txt", ("topic", &topic));
    merge(
        &mut config,
        json!({
            "transforms": "line,shop,key,name,text,drop",
            "transforms.line.type": format!("{TRANSFORMS}.HoistField$Value"), "transforms.line.field": "line",
            "transforms.shop.type": format!("{TRANSFORMS}.InsertField$Value"),
            "transforms.shop.static.field": "shop", "transforms.shop.static.value": "a",
            "transforms.key.type": format!("{TRANSFORMS}.ValueToKey"), "transforms.key.fields": "shop",
            "transforms.name.type": format!("{TRANSFORMS}.ExtractField$Key"), "transforms.name.field": "shop",
            "transforms.text.type": format!("{TRANSFORMS}.ExtractField$Value"), "transforms.text.field": "line",
            "transforms.drop.type": format!("{TRANSFORMS}.Filter"),
        }),
    );
    clusters.create(&name, config).await;

    let keep = "--set=transforms=line,shop,key,name,text";
    let mut shadow = clusters.shadow(&[&name, keep, "--for=10s", "--lag-timeout=10s"]);
    shadow.wait_until_comparing().await;
    let mut records = Vec::from_iter((0..40).map(|line| ("a".to_owned(), Some(line.to_string()))));
    records.swap(10, 11);
    records.remove(20);
    records.insert(30, ("b".to_owned(), Some("only in Kafka Connect".to_owned())));
    std::fs::write(&file, lines(40)).unwrap();
    topics.write(&topic, &records).await.unwrap();
    let result = shadow.finish(1).await.remove(0);

    assert_eq!(
        differences(&result),
        [("extra", 1), ("missing", 1), ("order", 1)].into()
    );
    assert_eq!(
        (&result["state"], &result["compared"]),
        (&json!("DIFFERS"), &json!(39))
    );
    assert_eq!(topics.end_offset(&topic).await.unwrap(), 40);
    assert_eq!(clusters.new.rest.get("/connectors").await, json!([]));
    tokio::join!(clusters.old.stop(), clusters.new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_is_refused_if_it_could_disturb_production() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut machine = Machine::new(services.kafka_bootstrap(), &unique_name("shadow-refused"));
    configure(&machine, &worker_lines(&services, &["file"]).await);
    machine.start_towpath().await;
    let pipe = machine.folder.path().join("pipe");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );

    let source = machine.config("FileStreamSource", "pipe", ("topic", "lines"));
    let sink = machine.config("FileStreamSink", "out.txt", ("topics", "lines"));
    let mut java = machine.config("FileStreamSource", "worker.properties", ("topic", "lines"));
    java["java.host"] = json!("shared");
    for (request, expected) in [
        (json!({"config": source}), "is not a regular file"),
        (json!({"config": java}), "pass `--allow-unknown-plugins`"),
        (
            json!({"config": sink, "scratch": {"flie": "other.txt"}}),
            "give `file` another value",
        ),
        (
            json!({"config": sink, "scratch": {"file": "./pipe"}}),
            "the scratch file `./pipe` exists",
        ),
    ] {
        let (status, answer) = machine
            .rest
            .call(Method::POST, "/connectors/lines/shadow", Some(&request))
            .await;
        assert_eq!(status, 400, "{answer}");
        assert!(answer["message"].as_str().unwrap().contains(expected), "{answer}");
    }

    let request = json!({"config": java, "allow_unknown_plugins": true});
    let (status, answer) = machine
        .rest
        .call(Method::POST, "/connectors/lines/shadow", Some(&request))
        .await;
    assert_eq!(
        (status.as_u16(), &answer["state"]),
        (202, &json!("RUNNING")),
        "{answer}"
    );
    machine.stop().await;
}
