//! A user taps a pipeline, edits and replays its dead letters, and rewinds the sink to a timestamp, using kcctl over
//! gRPC and REST.

use std::ops::Range;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::dead_letters::tolerant;
use crate::news_database::merge;
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A file of JSON lines, a topic of three partitions, and a sink that needs a number in `n`.
pub(crate) struct Pipeline<'a> {
    cluster: &'a Cluster,
    /// The name of the sink and of its topic.
    name: &'a str,
}

impl<'a> Pipeline<'a> {
    pub(crate) async fn start(cluster: &'a Cluster, name: &'a str, lines: &[&str]) -> Self {
        let pipeline = Self { cluster, name };
        pipeline.append(lines);
        let transform = |name| format!("org.apache.kafka.connect.transforms.{name}");
        let source = json!({
            "connector.class": "FileStreamSource", "file": cluster.file("in.txt"), "topic": name,
            "key.converter": "StringConverter", "value.converter": "StringConverter",
            "topic.creation.default.partitions": "3", "topic.creation.default.replication.factor": "1",
            // Keys spread the lines over the partitions.
            "transforms": "wrap,key,unwrap",
            "transforms.wrap.type": transform("HoistField$Value"), "transforms.wrap.field": "line",
            "transforms.key.type": transform("ValueToKey"), "transforms.key.fields": "line",
            "transforms.unwrap.type": transform("ExtractField$Value"), "transforms.unwrap.field": "line",
        });
        cluster.rest.create(&format!("{name}-source"), source).await;
        let tapped = || async {
            cluster
                .rest
                .get(&format!("/connectors/{name}-source/records"))
                .await["records"]
                .as_array()
                .unwrap()
                .len()
        };
        wait_until_eq("the source's records", TIMEOUT, lines.len(), tapped)
            .await
            .unwrap();
        cluster.rest.create(name, pipeline.sink()).await;
        pipeline
    }

    pub(crate) async fn expect_delivered(&self, numbers: &[u32]) {
        self.expect_values(numbers.iter().map(u32::to_string)).await;
    }

    /// Waits until the sink's file has each of these values exactly as often.
    pub(crate) async fn expect_values(&self, values: impl Iterator<Item = String>) {
        let delivered = || async {
            let text = std::fs::read_to_string(self.cluster.file("out.txt")).unwrap_or_default();
            let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        let mut expected: Vec<_> = values.map(|n| format!("{{n={n}}}")).collect();
        expected.sort();
        wait_until_eq("the sink's file", TIMEOUT, expected, delivered)
            .await
            .unwrap();
    }

    /// Adds records with the values `word(number)`, which the sink rejects until [`Self::accept_words`].
    pub(crate) fn append_words(&self, numbers: Range<u32>) {
        let lines: Vec<_> = numbers
            .map(|number| json!({"n": word(number)}).to_string())
            .collect();
        self.append(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Changes the sink's transform, and waits until the task uses it.
    pub(crate) async fn accept_words(&self) {
        self.run("stop connector SINK").await.unwrap();
        // This waits for the task's last commit.
        self.get("/offsets").await;
        for line in [
            "patch connector SINK -s transforms.cast.spec=n:string",
            "resume connector SINK",
        ] {
            self.run(line).await.unwrap();
        }
    }

    /// Waits until the dead letter with this offset exists.
    pub(crate) async fn expect_dead_letter(&self, offset: u32) {
        let newest = || async { self.get("/dead-letters?limit=1").await["causes"][0]["letters"].clone() };
        wait_until_eq(
            "the newest dead letter",
            TIMEOUT,
            json!([format!("0:{offset}")]),
            newest,
        )
        .await
        .unwrap();
    }

    /// Waits until the dead letters have these counts per cause.
    pub(crate) async fn expect_dead_letters(&self, counts: &[usize]) {
        let counted = || async {
            let listed = self.get("/dead-letters").await;
            let causes = listed["causes"].as_array().unwrap().iter();
            causes
                .map(|cause| cause["letters"].as_array().unwrap().len())
                .collect::<Vec<_>>()
        };
        wait_until_eq("the dead letters", TIMEOUT, counts.to_vec(), counted)
            .await
            .unwrap();
    }

    fn sink(&self) -> Value {
        let mut sink = json!({
            "connector.class": "FileStreamSink", "topics": self.name, "file": self.cluster.file("out.txt"),
            "key.converter": "StringConverter", "value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
            "transforms": "cast", "transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
            "transforms.cast.spec": "n:int32",
        });
        merge(&mut sink, tolerant(&format!("{}-dead", self.name)));
        sink
    }

    fn append(&self, lines: &[&str]) {
        crate::file_connectors::append(&self.cluster.file("in.txt"), &(lines.join("\n") + "\n"));
    }

    async fn get(&self, path: &str) -> Value {
        self.cluster
            .rest
            .get(&format!("/connectors/{}{path}", self.name))
            .await
    }

    /// Runs a kcctl command line. `SINK` is replaced by the sink's name, and `REST` makes kcctl use REST.
    async fn run(&self, line: &str) -> Result<String, String> {
        let line = line
            .replace("REST", &format!("--cluster {}", self.cluster.rest.base))
            .replace("SINK", self.name);
        let (code, out, error) = self.cluster.kcctl(&line.split(' ').collect::<Vec<_>>()).await;
        if code == Some(0) { Ok(out) } else { Err(error) }
    }

    async fn read(&self, line: &str) -> String {
        let out = self.run(line).await.unwrap();
        assert_eq!(self.run(&format!("{line} REST")).await.unwrap(), out);
        println!("kcctl {line}\n{out}");
        out
    }

    async fn refuses(&self, line: &str, reason: &str) {
        let error = self.run(line).await.unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    }
}

pub(crate) fn word(number: u32) -> String {
    format!("w{number}")
}

async fn tap(pipeline: &Pipeline<'_>) {
    let shown = pipeline.run("tap SINK REST").await.unwrap();
    assert!(
        shown.contains("  {\"n\":1}\n"),
        "decoded, so without spaces: {shown}"
    );
    assert!(
        shown.contains("  {broken\n  ! the value cannot be read"),
        "{shown}"
    );
    pipeline
        .refuses("tap SINK --topic SINK-dead", "not one of the connector's")
        .await;
    pipeline.refuses("tap SINK --limit 501", "from 1 to 500").await;

    let _follower = pipeline
        .cluster
        .start_kcctl(&["tap", pipeline.name, "-f", "-o", "json"], "tap.txt");
    let followed = || async {
        std::fs::read_to_string(pipeline.cluster.file("tap.txt"))
            .unwrap()
            .lines()
            .count()
    };
    wait_until_eq("the old records", TIMEOUT, 4, followed)
        .await
        .unwrap();
    let first = pipeline.get("/records").await;
    assert_eq!(
        first["is_partial"], false,
        "transaction markers are not waited for"
    );
    pipeline.append(&[r#"{"n":2}"#, r#"{"n":3}"#]);
    wait_until_eq("each new record once", TIMEOUT, 6, followed)
        .await
        .unwrap();
    let next = pipeline
        .get(&format!(
            "/records?limit=1&after={}",
            first["after"].as_str().unwrap()
        ))
        .await;
    assert_eq!(next["records"].as_array().unwrap().len(), 1);
    assert!(next["skipped"].as_i64() >= Some(1), "{next}");
}

async fn edit_and_replay(pipeline: &Pipeline<'_>) {
    let causes = &pipeline.get("/dead-letters").await["causes"];
    let [cause, broken] = [&causes[0]["id"], &causes[1]["letters"][0]].map(|id| id.as_str().unwrap());
    assert!(
        pipeline
            .read("get dead-letters SINK")
            .await
            .contains("VALUE_CONVERTER")
    );
    assert!(
        pipeline
            .read(&format!("get dead-letters SINK {broken}"))
            .await
            .contains("  {broken\n")
    );
    assert_eq!(pipeline.get("/dead-letters?limit=2").await["before"], 1);
    assert_eq!(
        pipeline.get("/dead-letters?before=1").await["causes"][0]["letters"],
        json!(["0:0"])
    );
    for (line, reason) in [
        ("replay SINK 0:0 0:1 0:2", "would fail again"),
        ("replay SINK 0:0 0:99", "no dead letter 0:99"),
        ("replay SINK 0:0 --key base64:AAE=", "--key-file"),
        ("replay SINK 0:0 --value=", "for a delete"),
        ("replay SINK 7", "PARTITION:OFFSET"),
        ("replay SINK 0:0 0:1 --value 1", "one at a time"),
        ("replay SINK-source 0:0", "bypass its transforms"),
    ] {
        pipeline.refuses(line, reason).await;
    }
    let file = pipeline.cluster.file("mended.json");
    std::fs::write(&file, r#"{"n":4}"#).unwrap();
    pipeline
        .run(&format!(
            "replay SINK {broken} --value-file {} REST",
            file.display()
        ))
        .await
        .unwrap();
    pipeline.expect_delivered(&[1, 2, 3, 4]).await;
    // These are replayed unchanged, so they fail again.
    pipeline
        .run(&format!("replay SINK --cause {cause} --limit 1"))
        .await
        .unwrap();
    pipeline.expect_dead_letters(&[4, 1]).await;
    let causes = &pipeline.get("/dead-letters").await["causes"];
    assert_eq!(causes[0]["replayed"].as_array().unwrap().len(), 2, "{causes}");
    assert_eq!(causes[1]["replayed"], json!([broken]));
    let shown = pipeline.read(&format!("get dead-letters SINK {broken}")).await;
    assert!(shown.contains("has been replayed"), "{shown}");
    let repeated = pipeline.read(&format!("replay SINK {broken}")).await;
    assert!(
        repeated.starts_with("Skipped 1 letter that was already replayed"),
        "{repeated}"
    );
    pipeline
        .refuses("replay SINK --cause 0000", "no dead letter has the cause")
        .await;

    let records = pipeline.get("/records").await["records"]
        .as_array()
        .unwrap()
        .clone();
    assert_eq!(records.len(), 9, "refused and repeated requests wrote nothing");
    let pair: Vec<_> = records
        .iter()
        .filter(|record| record["key"].to_string().contains("broken"))
        .collect();
    for part in ["partition", "timestamp_ms", "headers"] {
        assert_eq!(pair[0][part], pair[1][part], "{part}");
    }
}

async fn rewind(pipeline: &Pipeline<'_>) {
    pipeline.append(&[r#"{"n":5}"#]);
    pipeline.expect_delivered(&[1, 2, 3, 4, 5]).await;
    let newest = pipeline.read("tap SINK --limit 1").await;
    let patch = format!(
        "patch offsets SINK --to-time {}",
        newest.split(' ').next().unwrap()
    );
    pipeline.refuses(&format!("{patch} REST"), "STOPPED").await;
    pipeline
        .refuses(
            "patch offsets SINK --to-time 2999-01-01T00:00:00Z",
            "in the future",
        )
        .await;
    for line in ["stop connector SINK", &patch, "resume connector SINK"] {
        pipeline.run(line).await.unwrap();
    }
    pipeline.expect_delivered(&[1, 2, 3, 4, 5, 5]).await;
}

async fn stay_within_the_connector(pipeline: &Pipeline<'_>) {
    let other = json!({"name": "other", "config": pipeline.sink(), "initial_state": "STOPPED"});
    let rest = &pipeline.cluster.rest;
    rest.call(Method::POST, "/connectors", Some(&other)).await;
    assert_eq!(
        rest.get("/connectors/other/dead-letters").await["causes"],
        json!([])
    );
    pipeline
        .refuses("get dead-letters other 0:0", "no dead letter")
        .await;
    pipeline
        .run("patch connector SINK -s topics=SINK-new")
        .await
        .unwrap();
    pipeline
        .refuses("replay SINK 0:0 --value 1", "does not read")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kcctl_taps_records_replays_edited_dead_letters_and_rewinds_a_sink() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    // Transactions leave offsets that hold no record.
    let cluster =
        Cluster::start_exactly_once(services.kafka_bootstrap(), &unique_name("tapped-offsets")).await;
    let name = unique_name("tapped");
    let pipeline = Pipeline::start(
        &cluster,
        &name,
        &[r#"{ "n": 1 }"#, "{broken", r#"{"n":"one"}"#, r#"{"n":"two"}"#],
    )
    .await;
    pipeline.expect_dead_letters(&[2, 1]).await;
    tap(&pipeline).await;
    edit_and_replay(&pipeline).await;
    rewind(&pipeline).await;
    stay_within_the_connector(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_replay_sends_each_record_once_and_explains_the_others() {
    const WORDS: u32 = 1_200;
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let name = unique_name("bulk");
    let pipeline = Pipeline::start(&cluster, &name, &["{broken"]).await;
    pipeline.expect_dead_letter(0).await;
    pipeline.append_words(0..1);
    pipeline.expect_dead_letter(1).await;

    // Reading the topic again gives both records a second dead letter.
    for line in [
        "stop connector SINK",
        "reset offsets SINK",
        "resume connector SINK",
    ] {
        pipeline.run(line).await.unwrap();
    }
    pipeline.expect_dead_letter(3).await;
    pipeline.append_words(1..WORDS);
    pipeline.expect_dead_letter(WORDS + 2).await;
    pipeline.accept_words().await;

    let (code, out, error) = cluster.kcctl(&["replay", &name, "--all"]).await;
    assert_eq!(code, Some(1), "{error}");
    assert!(
        error.contains("2 of the dead letters could not be replayed, and 1200 were sent"),
        "{error}"
    );
    assert!(out.contains("Skipped letter 0:0: it would fail again"), "{out}");
    assert!(
        out.contains("its record has been replayed from dead letter 0:1\n"),
        "{out}"
    );
    pipeline.expect_values((0..WORDS).map(word)).await;

    // The marks outlive the control plane's process and the connector.
    let sink = pipeline.get("/config").await;
    pipeline.run("delete connector SINK").await.unwrap();
    cluster.kill_control_plane().await;
    cluster.rest.create(&name, sink).await;
    let pipeline = Pipeline {
        cluster: &cluster,
        name: &name,
    };
    let cause = &pipeline.get("/dead-letters").await["causes"][0];
    assert_eq!(cause["replayed"], cause["letters"]);
    let replay = format!("replay SINK --cause {}", cause["id"].as_str().unwrap());
    let repeated = pipeline.read(&replay).await;
    assert!(
        repeated.starts_with("Skipped 1201 letters that were already replayed"),
        "{repeated}"
    );

    pipeline
        .run(&format!("{replay} --again --before 2 REST"))
        .await
        .unwrap();
    pipeline.expect_values((0..WORDS).chain([0]).map(word)).await;
}
