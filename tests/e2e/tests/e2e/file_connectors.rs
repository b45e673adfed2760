//! The file connectors, and `towpath standalone`.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use towpath_testkit::{Process, Service, Services, free_port, wait_until_eq};

use crate::cluster::Cluster;
use crate::programs::program;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Appends to a file that a source is reading. `fs::write` would truncate it first, which the source could mistake for
/// a rotation.
pub(crate) fn append(file: &Path, text: &str) {
    let opened = OpenOptions::new().create(true).append(true).open(file);
    opened.unwrap().write_all(text.as_bytes()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn file_connectors_copy_lines_across_pause_stop_and_restart() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let (input, output) = (cluster.file("in.txt"), cluster.file("out.txt"));
    std::fs::write(&input, "one\ntwo\n").unwrap();
    let string = "org.apache.kafka.connect.storage.StringConverter";
    let common = |class: &str, file: &Path| json!({ "connector.class": class, "file": file, "key.converter": string, "value.converter": string });
    let mut source = common("FileStreamSource", &input);
    crate::news_database::merge(&mut source, json!({ "topic": "files-lines" }));
    let mut sink = common("FileStreamSink", &output);
    crate::news_database::merge(&mut sink, json!({ "topics": "files-lines" }));
    cluster.rest.create("files-source", source).await;
    cluster.rest.create("files-sink", sink).await;
    let content = || async { std::fs::read_to_string(&output).unwrap_or_default() };
    wait_until_eq("the lines", TIMEOUT, "one\ntwo\n".to_owned(), content)
        .await
        .unwrap();

    let put = |path: &'static str| cluster.rest.call(reqwest::Method::PUT, path, None);
    assert_eq!(put("/connectors/files-source/pause").await.0, 202);
    let state = || async { cluster.rest.states("files-source").await };
    let paused = Some(("PAUSED".to_owned(), vec!["PAUSED".to_owned()]));
    wait_until_eq("the pause", TIMEOUT, paused, state).await.unwrap();
    append(&input, "three\n");
    assert_eq!(put("/connectors/files-source/resume").await.0, 202);
    wait_until_eq("the third line", TIMEOUT, "one\ntwo\nthree\n".to_owned(), content)
        .await
        .unwrap();

    assert_eq!(put("/connectors/files-source/stop").await.0, 204);
    let stopped = Some(("STOPPED".to_owned(), Vec::new()));
    wait_until_eq("the stop", TIMEOUT, stopped, state).await.unwrap();
    append(&input, "four\n");
    assert_eq!(put("/connectors/files-source/resume").await.0, 202);
    cluster.rest.wait_running("files-source", 1).await;
    let restart = "/connectors/files-source/restart?includeTasks=true";
    assert_eq!(
        cluster.rest.call(reqwest::Method::POST, restart, None).await.0,
        202
    );
    wait_until_eq(
        "all lines, each once",
        TIMEOUT,
        "one\ntwo\nthree\nfour\n".to_owned(),
        content,
    )
    .await
    .unwrap();
    let committed = || async { cluster.rest.get("/connectors/files-sink/offsets").await };
    let expected = json!({ "offsets": [{
        "partition": { "kafka_partition": 0, "kafka_topic": "files-lines" }, "offset": { "kafka_offset": 4 },
    }]});
    wait_until_eq("the sink's offsets", TIMEOUT, expected, committed)
        .await
        .unwrap();
}

/// The files and REST port of a `towpath standalone` process. The files survive a restart.
pub(crate) struct Standalone {
    folder: tempfile::TempDir,
    port: u16,
}

impl Standalone {
    pub(crate) fn new(kafka: &str, topic: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port().unwrap();
        let new = Self { folder, port };
        let worker = format!(
            "bootstrap.servers={kafka}\nkey.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\noffset.flush.interval.ms=500\n\
             offset.storage.file.filename={}\nlisteners=http://127.0.0.1:{port}\n",
            new.file("offsets").display(),
        );
        std::fs::write(new.file("worker.properties"), worker).unwrap();
        let source = format!(
            "# a file source\nname=local-file-source\nconnector.class=FileStreamSource\ntasks.max=1\nfile={}\ntopic={topic}\n",
            new.file("in.txt").display()
        );
        std::fs::write(new.file("source.properties"), source).unwrap();
        let sink = json!({ "name": "local-file-sink", "config": {
            "connector.class": "FileStreamSink", "file": new.file("out.txt"), "topics": topic,
        }});
        std::fs::write(new.file("sink.json"), sink.to_string()).unwrap();
        new
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn start(&self, connectors: &[&str], log: &str) -> Process {
        let mut command = program("towpath");
        let connectors = connectors.iter().map(|name| self.file(name));
        command
            .arg("standalone")
            .arg(self.file("worker.properties"))
            .args(connectors);
        Process::spawn(command, self.file(log)).unwrap()
    }

    async fn wait_for_output(&self, lines: &str) {
        let content = || async { std::fs::read_to_string(self.file("out.txt")).unwrap_or_default() };
        wait_until_eq("the output", TIMEOUT, lines.to_owned(), content)
            .await
            .unwrap();
    }

    /// Waits until the API reports `bytes` as the position of the source's only offset.
    async fn wait_for_position(&self, bytes: u64) {
        let url = format!(
            "http://127.0.0.1:{}/connectors/local-file-source/offsets",
            self.port
        );
        // `None` while the API is unavailable, does not know the connector, or has no offset for it.
        let shown = || async {
            let answer = towpath_testkit::http::get(&url)
                .await
                .ok()?
                .error_for_status()
                .ok()?;
            let mut shown = answer.json::<serde_json::Value>().await.ok()?;
            let offset = shown.pointer_mut("/offsets/0/offset")?.as_object_mut()?;
            offset.retain(|field, _| field == "position");
            Some(shown)
        };
        let partition = json!({ "filename": self.file("in.txt") });
        let expected = json!({ "offsets": [{ "partition": partition, "offset": { "position": bytes } }] });
        wait_until_eq("the offset", TIMEOUT, Some(expected), shown)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_accepts_connect_standalone_files_and_resumes_after_a_restart() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let standalone = Standalone::new(services.kafka_bootstrap(), "standalone-lines");
    let connectors = ["source.properties", "sink.json"];
    let input = standalone.file("in.txt");
    std::fs::write(&input, "one\n").unwrap();
    let mut towpath = standalone.start(&connectors, "first.log");
    standalone.wait_for_output("one\n").await;
    let list = || async {
        let answer =
            towpath_testkit::http::get(format!("http://127.0.0.1:{}/connectors", standalone.port)).await;
        let mut names: Vec<String> = answer.unwrap().json().await.unwrap();
        names.sort();
        names
    };
    wait_until_eq(
        "both connectors",
        TIMEOUT,
        vec!["local-file-sink".to_owned(), "local-file-source".to_owned()],
        list,
    )
    .await
    .unwrap();
    standalone.wait_for_position(4).await;
    assert!(towpath.terminate(TIMEOUT).await.unwrap().success());

    // With the input moved away, the reported offset can only come from the offset file.
    let elsewhere = tempfile::NamedTempFile::new().unwrap();
    std::fs::rename(&input, &elsewhere).unwrap();
    let mut towpath = standalone.start(&connectors, "second.log");
    standalone.wait_for_position(4).await;
    append(elsewhere.path(), "two\n");
    std::fs::rename(&elsewhere, &input).unwrap();
    standalone.wait_for_output("one\ntwo\n").await;
    standalone.wait_for_position(8).await;
    assert!(towpath.terminate(TIMEOUT).await.unwrap().success());

    std::fs::write(
        standalone.file("source.properties"),
        "name=broken\nconnector.class=FileStreamSource\n",
    )
    .unwrap();
    let mut towpath = standalone.start(&connectors, "third.log");
    let ended = towpath.wait(TIMEOUT).await.unwrap();
    assert_eq!(ended.code(), Some(3), "{}", towpath.output().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_retries_writing_the_offsets_file() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let standalone = Standalone::new(services.kafka_bootstrap(), "standalone-unwritable");
    std::fs::write(standalone.file("in.txt"), "one\n").unwrap();
    let in_the_way = standalone.file("offsets.new");
    std::fs::create_dir(&in_the_way).unwrap();
    let mut towpath = standalone.start(&["source.properties"], "log");
    let refused = format!("{} cannot be written", standalone.file("offsets").display());
    towpath.wait_for_line(&refused, TIMEOUT).await.unwrap();
    assert!(!standalone.file("offsets").exists());

    std::fs::remove_dir(&in_the_way).unwrap();
    let is_kept = || async {
        let kept = std::fs::read(standalone.file("offsets")).unwrap_or_default();
        let position = br#"{"position":4,"#;
        kept.windows(position.len()).any(|part| part == position)
    };
    wait_until_eq("the offset in the file", TIMEOUT, true, is_kept)
        .await
        .unwrap();
    assert!(towpath.terminate(TIMEOUT).await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_stops_at_a_key_that_a_cluster_would_reject() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let standalone = Standalone::new(
        services.kafka_bootstrap(),
        &crate::sequence_load::unique_name("blocking"),
    );
    let key = "producer.override.partitioner.class";
    append(
        &standalone.file("source.properties"),
        &format!("{key}=com.example.ByRegion\n"),
    );

    let mut process = standalone.start(&["source.properties", "sink.json"], "standalone.log");
    assert!(!process.wait(TIMEOUT).await.unwrap().success());
    assert!(process.output().unwrap().contains("partitioner.class"));
}
