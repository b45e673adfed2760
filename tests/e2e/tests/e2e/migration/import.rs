//! `towpath server` in the place of a Kafka Connect worker: the import, and the checks against running twice.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Process, Service, Services, free_port, wait_until, wait_until_eq};

use super::{Machine, TIMEOUT, lines, wait_lines};
use crate::java_plugins::debezium::{ROWS, Shop};
use crate::java_plugins::worker_lines;
use crate::programs::program;
use crate::rest::Rest;
use crate::sequence_load::unique_name;

const ALL_IMPORTED: &str = "no connectors are left to import";

/// A server with the machine's worker configuration, apart from its ports.
struct Server {
    process: Process,
    rest: Rest,
}

impl Server {
    fn spawn(machine: &Machine, data_dir: &str, flags: &[&str]) -> Self {
        let (folder, port) = (machine.folder.path(), free_port().unwrap());
        let settings = std::fs::read_to_string(folder.join("worker.properties")).unwrap();
        let settings = settings
            .lines()
            .filter(|line| !line.starts_with("control.plane."));
        let settings = settings.collect::<Vec<_>>().join("\n");
        let ports = format!("listeners=http://127.0.0.1:{port}\nworker.admin.listener=127.0.0.1:0\n");
        let file = folder.join(format!("{port}.properties"));
        std::fs::write(&file, format!("{settings}\n{ports}")).unwrap();
        let mut command = program("towpath");
        command
            .current_dir(folder)
            .args(["server", "--data-dir", data_dir])
            .args(["--grpc-address=127.0.0.1:0", "--peer-address=127.0.0.1:0"])
            .args(flags)
            .arg(file);
        Self {
            process: Process::spawn(command, folder.join(format!("server-{port}.log"))).unwrap(),
            rest: Rest::new(format!("http://127.0.0.1:{port}")),
        }
    }

    async fn logs(&mut self, text: &str) -> String {
        let line = self.process.wait_for_line(text, TIMEOUT).await;
        line.unwrap_or_else(|error| panic!("{error}\n{}", self.process.output().unwrap()))
    }

    async fn stop(mut self) {
        assert!(self.process.terminate(TIMEOUT).await.unwrap().success());
    }
}

async fn wait_states(rest: &Rest, name: &str, state: &str, tasks: usize) {
    let expected = Some((state.to_owned(), vec![state.to_owned(); tasks]));
    wait_until_eq(name, TIMEOUT, expected, || rest.states(name))
        .await
        .unwrap();
}

async fn change(rest: &Rest, name: &str, action: &str) {
    let (status, body) = rest
        .call(Method::PUT, &format!("/connectors/{name}/{action}"), None)
        .await;
    assert!(status.is_success(), "{body}");
}

/// A file that is copied through Kafka, and a table that Debezium captures.
struct Pipelines<'s> {
    machine: Machine,
    shop: Shop<'s>,
    topics: Topics,
    sink: String,
}

impl<'s> Pipelines<'s> {
    async fn start_in_java(services: &'s Services) -> Self {
        let name = unique_name("import");
        let mut machine = Machine::new(services.kafka_bootstrap(), &name);
        let file = machine.folder.path().join("worker.properties");
        let settings = std::fs::read_to_string(&file).unwrap()
            + &worker_lines(services, &["debezium-postgres"]).await
            + "plugin.discovery=service_load\ntask.shutdown.graceful.timeout.ms=30000\n";
        std::fs::write(file, settings).unwrap();
        std::fs::write(machine.folder.path().join("in.txt"), lines(100)).unwrap();
        let (shop, ()) = tokio::join!(Shop::create(services, "import"), machine.start_java());
        let mut table = shop.source();
        let is_kept = |key: &String| key != "java.host" && !key.starts_with("transforms");
        table.as_object_mut().unwrap().retain(|key, _| is_kept(key));
        let (rest, sink) = (&machine.rest, format!("{name}-sink"));
        rest.create("table", table).await;
        rest.create(
            "file",
            machine.config("FileStreamSource", "in.txt", ("topic", &name)),
        )
        .await;
        rest.create(
            &sink,
            machine.config("FileStreamSink", "out.txt", ("topics", &name)),
        )
        .await;
        Self {
            machine,
            shop,
            topics: Topics::new(services.kafka_bootstrap()),
            sink,
        }
    }

    /// Adds the hundred lines and rows that make `count`, not counting the table's initial rows.
    async fn write_up_to(&self, count: usize) {
        let mut file = std::fs::File::options();
        let mut file = file
            .append(true)
            .open(self.machine.folder.path().join("in.txt"))
            .unwrap();
        let added = &lines(count).into_bytes()[usize::try_from(file.metadata().unwrap().len()).unwrap()..];
        std::io::Write::write_all(&mut file, added).unwrap();
        let (first, last) = (ROWS + count - 99, ROWS + count);
        let insert = format!("INSERT INTO orders SELECT id FROM generate_series({first}, {last}) id");
        self.shop.sql(&insert).await;
    }

    /// Waits until every row is in the topic once, and returns the last event.
    async fn wait_rows(&self, count: usize) -> Value {
        let topic = format!("{}.public.orders", self.shop.database);
        let events = || async {
            let values = self.topics.values(&topic).await.unwrap();
            let events: Vec<Value> = values
                .iter()
                .map(|value| serde_json::from_str(value).unwrap())
                .collect();
            let has_last = events.iter().any(|event| event["after"]["id"] == ROWS + count);
            has_last.then_some(events)
        };
        let mut events = wait_until("the last row", TIMEOUT, events).await.unwrap();
        let ids: Vec<_> = events.iter().map(|event| event["after"]["id"].clone()).collect();
        assert_eq!(ids, (1..=ROWS + count).map(Value::from).collect::<Vec<_>>());
        events.pop().unwrap()
    }

    async fn wait_lines(&self, count: usize) {
        wait_lines(&self.machine, &self.machine.folder.path().join("out.txt"), count).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_continues_the_connectors_of_a_stopped_java_worker_without_loss_or_duplicates() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let mut pipelines = Pipelines::start_in_java(&services).await;
    let sink = pipelines.sink.clone();
    pipelines.wait_rows(0).await;
    pipelines.write_up_to(100).await;
    let release = pipelines.wait_rows(100).await["source"]["version"].clone();
    pipelines.wait_lines(100).await;
    change(&pipelines.machine.rest, &sink, "pause").await;
    wait_states(&pipelines.machine.rest, &sink, "PAUSED", 1).await;

    println!("nothing is imported while the Java worker runs");
    let mut server = Server::spawn(&pipelines.machine, "data", &["--import"]);
    server.logs("the import waits").await;
    assert_eq!(server.rest.get("/connectors").await, json!([]));
    server.stop().await;

    println!("the import resumes each connector in its state");
    pipelines.machine.stop().await;
    pipelines.write_up_to(200).await;
    let mut server = Server::spawn(&pipelines.machine, "data", &["--import"]);
    server.logs(ALL_IMPORTED).await;
    assert_eq!(
        server.rest.get("/connectors/table/config").await["debezium.version"],
        release
    );
    wait_states(&server.rest, &sink, "PAUSED", 0).await;
    change(&server.rest, &sink, "resume").await;

    println!("a Java worker that comes back runs nothing");
    pipelines.machine.start_java().await;
    for name in ["table", "file", &sink] {
        wait_states(&pipelines.machine.rest, name, "STOPPED", 0).await;
    }
    pipelines.write_up_to(300).await;
    pipelines.wait_rows(300).await;
    pipelines.wait_lines(300).await;

    println!("a connector that is resumed in Kafka Connect stops in Towpath");
    change(&pipelines.machine.rest, "file", "resume").await;
    pipelines.machine.rest.wait_running("file", 1).await;
    assert!(
        server
            .logs("active in two places")
            .await
            .contains("connector=file")
    );
    wait_states(&server.rest, "file", "RESTARTING", 1).await;
    server.rest.wait_running("table", 1).await;
    server.stop().await;
}

/// Writes the config topic of a Kafka Connect cluster that has gone: a paused sink, and a source whose offsets are
/// in a topic that the worker configuration does not name.
async fn abandoned_cluster(services: &Services, name: &str) -> Machine {
    let machine = Machine::new(services.kafka_bootstrap(), name);
    let connector = |name: &str, mut config: Value| {
        config["name"] = json!(name);
        (
            format!("connector-{name}"),
            Some(json!({"properties": config}).to_string()),
        )
    };
    let records = [
        connector(
            "source",
            machine.config("FileStreamSource", "in.txt", ("topic", name)),
        ),
        connector(
            name,
            machine.config("FileStreamSink", "out.txt", ("topics", name)),
        ),
        (
            format!("target-state-{name}"),
            Some(r#"{"state":"PAUSED"}"#.to_owned()),
        ),
        connector("absent", json!({"connector.class": "com.example.Absent"})),
        connector("unused", json!({"connector.class": "com.example.Unused"})),
        (
            "target-state-unused".to_owned(),
            Some(r#"{"state":"PAUSED","state.v2":"STOPPED"}"#.to_owned()),
        ),
    ];
    let (topics, topic) = (Topics::new(services.kafka_bootstrap()), format!("{name}-configs"));
    topics.create(&topic, 1, "compact").await.unwrap();
    topics.write(&topic, &records).await.unwrap();
    machine
}

#[tokio::test(flavor = "multi_thread")]
async fn import_happens_once_per_data_directory_and_names_what_it_leaves_out() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let sink = unique_name("import-once");
    let machine = abandoned_cluster(&services, &sink).await;
    let mut server = Server::spawn(&machine, "data", &[]);
    assert!(server.logs("TOWPATH_IMPORT=true").await.contains(&sink));
    assert_eq!(server.rest.get("/connectors").await, json!([]));
    server.stop().await;

    let mut server = Server::spawn(&machine, "data", &["--import"]);
    assert!(
        server
            .logs("connector not imported")
            .await
            .contains("com.example.Absent")
    );
    server.logs("this source stays stopped").await;
    server.logs(r#"connector imported connector="source""#).await;
    server.logs("com.example.Unused").await;
    wait_states(&server.rest, "source", "STOPPED", 0).await;
    wait_states(&server.rest, &sink, "PAUSED", 0).await;
    server
        .rest
        .call(Method::DELETE, &format!("/connectors/{sink}"), None)
        .await;
    server.stop().await;

    println!("a deleted connector stays deleted, and retries do not write to the config topic");
    let (topics, configs) = (Topics::new(services.kafka_bootstrap()), format!("{sink}-configs"));
    let written = topics.values(&configs).await.unwrap();
    let mut server = Server::spawn(&machine, "data", &["--import"]);
    server.logs("com.example.Unused").await;
    assert_eq!(server.rest.get("/connectors").await, json!(["source"]));
    assert_eq!(topics.values(&configs).await.unwrap(), written);
    server.stop().await;
    let mut server = Server::spawn(&machine, "data", &[]);
    assert!(
        !server
            .logs("TOWPATH_IMPORT=true")
            .await
            .contains(&format!("\"{sink}\""))
    );

    println!("a killed server is no twin of its replacement, which imports the original states again");
    server.process.kill().unwrap();
    let mut server = Server::spawn(&machine, "new-data", &["--import"]);
    server.logs("imported again").await;
    wait_states(&server.rest, &sink, "PAUSED", 0).await;

    println!("a restore does not start a connector that was deleted before the backup");
    server
        .rest
        .call(Method::DELETE, &format!("/connectors/{sink}"), None)
        .await;
    server.stop().await;
    let mut export = program("towpath-control-plane");
    export.current_dir(machine.folder.path());
    export.args(["--data-dir", "new-data", "--export-backup", "backup"]);
    assert!(export.status().unwrap().success());
    let mut server = Server::spawn(&machine, "restored", &["--import", "--restore", "backup"]);
    assert!(server.logs("connector imported").await.contains("state=STOPPED"));
    wait_states(&server.rest, &sink, "STOPPED", 0).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_one_of_two_independent_servers_with_one_group_id_exits() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let machine = Machine::new(services.kafka_bootstrap(), &unique_name("twins"));
    let mut servers = Vec::from(["one", "two"].map(|data_dir| Server::spawn(&machine, data_dir, &[])));
    let ended = || {
        let has_ended = |server: &mut Server| server.process.ended().unwrap().is_some();
        std::future::ready(servers.iter_mut().position(has_ended))
    };
    let ended = wait_until("one server to exit", TIMEOUT, ended).await.unwrap();
    let (mut loser, mut winner) = (servers.remove(ended), servers.remove(0));
    assert_eq!(loser.process.wait(TIMEOUT).await.unwrap().code(), Some(1));
    let (output, port) = (
        loser.process.output().unwrap(),
        winner.rest.base.rsplit(':').next().unwrap(),
    );
    assert!(
        output.contains("another Towpath server") && output.contains(port),
        "{output}"
    );
    assert!(!output.contains("towpath server is ready"), "{output}");
    winner.logs("towpath server is ready").await;
    winner.stop().await;
}
