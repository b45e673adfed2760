//! `kcctl migrate` between Kafka Connect and Towpath, with ten connectors under load.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Process, Service, Services, wait_until, wait_until_eq};

use super::{Machine, TIMEOUT};
use crate::java_plugins::debezium::{ROWS, Shop};
use crate::java_plugins::worker_lines;
use crate::programs::program;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

/// Each pipeline is a source and a sink that carry ascending numbers into a file.
const PIPELINES: [&str; 5] = ["file1", "file2", "file3", "table1", "table2"];
const ROWS_AT_ONCE: usize = 50;

struct Migration {
    old: Machine,
    new: Machine,
    commands: Cell<usize>,
}

fn source(pipeline: &str) -> String {
    unique_name(&format!("live-{pipeline}-source"))
}

fn sink(pipeline: &str) -> String {
    unique_name(&format!("live-{pipeline}-sink"))
}

/// The two machines have different offsets topics, so a source starts over unless its offsets are copied.
async fn machine(services: &Services, name: &str, plugins: &[&str]) -> Machine {
    let machine = Machine::new(services.kafka_bootstrap(), &unique_name(name));
    let file = machine.folder.path().join("worker.properties");
    let lines = std::fs::read_to_string(&file).unwrap()
        + &worker_lines(services, plugins).await
        + "plugin.discovery=service_load\ntask.shutdown.graceful.timeout.ms=30000\n";
    std::fs::write(file, lines).unwrap();
    machine
}

async fn wait_state(machine: &Machine, name: &str, expected: &str) {
    let state = || async { machine.rest.states(name).await.unwrap_or_default().0 };
    wait_until_eq(name, TIMEOUT, expected.to_owned(), state)
        .await
        .unwrap();
}

impl Migration {
    async fn start(services: &Services) -> Self {
        let mut old = machine(services, "live-old", &["debezium-postgres", "mirror"]).await;
        let mut new = machine(services, "live-new", &["debezium-postgres"]).await;
        std::fs::create_dir(old.folder.path().join("out")).unwrap();
        tokio::join!(old.start_java(), new.start_towpath());
        Self {
            old,
            new,
            commands: Cell::new(0),
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.old.folder.path().join(name)
    }

    fn arrivals(&self, pipeline: &str) -> Arrivals {
        Arrivals::at(&self.file("out").join(pipeline))
    }

    async fn create(&self, pipeline: &str, mut config: Value, topic: &str) {
        // The first source of each kind has an offsets topic that both runtimes share.
        if pipeline.ends_with('1') {
            config["offsets.storage.topic"] = json!(unique_name("live-shared"));
        }
        self.old.rest.create(&source(pipeline), config).await;
        let output = PathBuf::from("out").join(pipeline);
        let config = connector("FileStreamSink", &output, ("topics", topic));
        self.old.rest.create(&sink(pipeline), config).await;
    }

    async fn copy_file(&self, pipeline: &str) -> Numbers {
        let (file, topic) = (self.file(pipeline), source(pipeline));
        let numbers = Numbers::write_to(&file);
        self.create(
            pipeline,
            connector("FileStreamSource", &file, ("topic", &topic)),
            &topic,
        )
        .await;
        numbers
    }

    async fn copy_table(&self, pipeline: &str, shop: &Shop<'_>) {
        let mut config = shop.source();
        config["topic.prefix"] = json!(source(pipeline));
        config["slot.name"] = json!(format!("{}_{pipeline}", shop.database));
        config["publication.name"] = json!(pipeline);
        config["transforms"] = json!("zone,id");
        config["transforms.id.type"] = json!("org.apache.kafka.connect.transforms.ExtractField$Value");
        config["transforms.id.field.syntax.version"] = json!("V2");
        config["transforms.id.field"] = json!("after.id");
        self.create(pipeline, config, &format!("{}.public.orders", source(pipeline)))
            .await;
    }

    fn spawn(&self, arguments: &[&str]) -> Process {
        let mut command = program("kcctl");
        command
            .current_dir(self.old.folder.path())
            .arg("migrate")
            .args(arguments);
        command.args(["--connect", &self.old.rest.base, "--cluster", &self.new.rest.base]);
        self.commands.update(|count| count + 1);
        Process::spawn(command, self.file(&format!("kcctl-{}", self.commands.get()))).unwrap()
    }

    async fn migrate(&self, arguments: &[&str], code: i32) -> String {
        let mut kcctl = self.spawn(arguments);
        let status = kcctl.wait(3 * TIMEOUT).await.unwrap();
        let output = kcctl.output().unwrap();
        println!("kcctl migrate {}\n{output}", arguments.join(" "));
        assert_eq!(
            status.code(),
            Some(code),
            "{}\n{}",
            self.old.logs(),
            self.new.logs()
        );
        output
    }

    async fn records_flow(&self) {
        for pipeline in PIPELINES {
            self.arrivals(pipeline).wait_for_more(1).await;
        }
    }

    async fn the_plan_tells_native_from_java_from_missing(&self) {
        let beats = json!({"name": "beats", "initial_state": "STOPPED", "config": {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector",
            "source.cluster.alias": "a", "target.cluster.alias": "b",
        }});
        let (status, body) = self
            .old
            .rest
            .call(Method::POST, "/connectors", Some(&beats))
            .await;
        assert_eq!(status, 201, "{body}");
        wait_state(&self.old, "beats", "STOPPED").await;
        let plan = self.migrate(&["plan", "--verbose"], 1).await;
        assert_eq!(plan.matches("   native   ").count(), 8, "{plan}");
        assert_eq!(plan.matches("   Java   ").count(), 2, "{plan}");
        assert!(plan.contains("MirrorHeartbeatConnector` is missing"));
        assert!(plan.contains("`towpath plugin install org.apache.kafka:connect-mirror:"));
        assert!(!plan.contains("`slot.name`"), "{plan}");
        self.migrate(&["run", "beats"], 1).await;
        assert_eq!(self.new.rest.get("/connectors").await, json!([]));
        self.old
            .rest
            .call(Method::DELETE, "/connectors/beats", None)
            .await;
    }

    /// Towpath's machine lacks the folder that the sinks write to.
    async fn a_sink_that_fails_goes_back(&self) {
        let name = sink("file1");
        let output = self.migrate(&["run", &name, "--watch=60s"], 1).await;
        assert!(output.contains("in Towpath, task 0 is FAILED"));
        wait_state(&self.new, &name, "STOPPED").await;
        self.arrivals("file1").wait_for_more(1).await;
        std::os::unix::fs::symlink(self.file("out"), self.new.folder.path().join("out")).unwrap();
    }

    async fn a_killed_run_continues_and_moves_all(&self) {
        let (killed, paused) = (source("table2"), sink("file3"));
        self.old
            .rest
            .call(Method::PUT, &format!("/connectors/{paused}/pause"), None)
            .await;
        wait_state(&self.old, &paused, "PAUSED").await;
        let mut kcctl = self.spawn(&["run", &killed, "--watch=1h"]);
        wait_state(&self.old, &killed, "STOPPED").await;
        kcctl.kill().unwrap();
        assert!(self.migrate(&["plan", &killed], 0).await.contains("unfinished"));

        let output = self.migrate(&["run", "--watch=200ms"], 0).await;
        assert!(output.starts_with(&format!("{killed}: continuing")));
        wait_state(&self.new, &paused, "PAUSED").await;
        self.new
            .rest
            .call(Method::PUT, &format!("/connectors/{paused}/resume"), None)
            .await;
        for name in PIPELINES.map(source).iter().chain(&PIPELINES.map(sink)) {
            wait_state(&self.old, name, "STOPPED").await;
            self.new.rest.wait_running(name, 1).await;
        }
    }

    async fn some_go_back_with_their_changes(&self) {
        let names = [source("file2"), sink("file2"), source("table1"), source("table2")];
        // Use a large batch size, because after a full batch the Java file source holds lines back until the file grows
        // again.
        let (path, change) = (
            format!("/connectors/{}/config", names[0]),
            json!({"batch.size": "1000000"}),
        );
        self.new.rest.call(Method::PATCH, &path, Some(&change)).await;
        let mut arguments = vec!["rollback", "--watch=200ms"];
        arguments.extend(names.iter().map(String::as_str));
        self.migrate(&arguments, 0).await;
        for name in &names {
            wait_state(&self.new, name, "STOPPED").await;
            self.old.rest.wait_running(name, 1).await;
        }
        assert_eq!(self.old.rest.get(&path).await["batch.size"], "1000000");
    }
}

/// Adds rows until `is_done`. Returns how many the table has.
async fn insert_rows(shop: &Shop<'_>, is_done: &Cell<bool>) -> u64 {
    let mut count = ROWS;
    let mut pace = tokio::time::interval(Duration::from_millis(250));
    while !is_done.get() {
        pace.tick().await;
        let last = count + ROWS_AT_ONCE - 1;
        shop.sql(&format!(
            "INSERT INTO orders SELECT generate_series({count}, {last})"
        ))
        .await;
        count = last + 1;
    }
    count as u64
}

#[tokio::test(flavor = "multi_thread")]
async fn live_migration_of_ten_connectors_delivers_every_record_once() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let shop = Shop::create(&services, "live").await;
    shop.sql(&format!(
        "TRUNCATE orders; INSERT INTO orders SELECT generate_series(0, {ROWS} - 1)"
    ))
    .await;
    let mut migration = Migration::start(&services).await;
    let (files, tables) = PIPELINES.split_at(3);
    let mut writers = Vec::new();
    for pipeline in files {
        writers.push(migration.copy_file(pipeline).await);
    }
    for pipeline in tables {
        migration.copy_table(pipeline, &shop).await;
        migration
            .arrivals(pipeline)
            .expect_at_least_once(ROWS as u64)
            .await;
    }

    let is_done = Cell::new(false);
    let moves = Box::pin(async {
        migration.records_flow().await;
        migration.the_plan_tells_native_from_java_from_missing().await;
        migration.a_sink_that_fails_goes_back().await;
        migration.a_killed_run_continues_and_moves_all().await;
        migration.records_flow().await;
        migration.some_go_back_with_their_changes().await;
        migration.records_flow().await;
        is_done.set(true);
    });
    let (rows, ()) = tokio::join!(insert_rows(&shop, &is_done), moves);

    for (pipeline, numbers) in files.iter().zip(writers) {
        let lines = numbers.stop().await;
        migration.arrivals(pipeline).expect_exactly_once(lines).await;
        println!("{pipeline}: {lines} lines, each once");
    }
    for pipeline in tables {
        migration.arrivals(pipeline).expect_exactly_once(rows).await;
        println!("{pipeline}: {rows} rows, each once");
    }
    tokio::join!(migration.old.stop(), migration.new.stop());
    let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()";
    let arguments = ["-d", &shop.database, "-c", drop];
    wait_until("the slots to be free", TIMEOUT, || {
        services.tool(Service::Postgres, &arguments)
    })
    .await
    .unwrap();
}
