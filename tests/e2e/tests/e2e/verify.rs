//! `kcctl verify` on running pipelines. Its verdicts are checked against planted faults and an independent comparison.

mod copy;
mod database;
mod failover;
mod faults;
mod pipeline;
mod seeded;

use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use towpath_testkit::{Service, Services, wait_until};
use towpath_wire::v1;

use self::faults::{Fault, Kind, Stage};
use self::pipeline::{Format, Pipeline, Plan};
use crate::cluster::Cluster;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Restores the default, so that a verification has to request the commits that it waits for.
const DEFAULT_FLUSH_INTERVAL: &str = "offset.flush.interval.ms=60000\n";
/// The changes per second of a load that a debug build can follow while other tests run.
const RATE: u32 = 100;
const POSTGRES_COPY: Plan = Plan {
    source: Service::Postgres,
    target: Service::Postgres,
    format: Format::Json,
    has_renames: false,
    rows: 400,
};

async fn start(plan: Plan) -> (Services, Cluster) {
    let services = Services::require(&plan.services()).await.unwrap();
    let lines = DEFAULT_FLUSH_INTERVAL.to_owned();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    (services, cluster)
}

async fn assert_equal_under_load(pipeline: &Pipeline<'_>, cluster: &Cluster) {
    let load = pipeline.start_load(RATE, StdRng::seed_from_u64(1)).await;
    let result = pipeline.verify(cluster, &[]).await;
    load.stop().await;
    assert_eq!(result.state, "EQUAL", "{result:#?}");
    let counts = result.counts.unwrap();
    let idle_rows = u64::from(pipeline.plan.rows / 2);
    let read = [counts.source_rows, counts.topic_records, counts.target_rows];
    assert!(read.iter().all(|count| *count >= idle_rows), "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_names_and_repairs_faults_in_a_postgres_copy_under_load() {
    let (services, cluster) = start(POSTGRES_COPY).await;
    let pipeline = Pipeline::create(&services, &cluster, "verify_sql", POSTGRES_COPY).await;
    assert_equal_under_load(&pipeline, &cluster).await;

    let faults = faults::one_of_each(pipeline.plan.idle_ids());
    faults::plant(&pipeline, &faults).await;
    let (code, stdout, stderr) = cluster.kcctl(&["verify", &pipeline.source_name]).await;
    assert_eq!(code, Some(1), "{stdout}{stderr}");
    for part in [
        "Only the topics were compared",
        "Different: 3 key(s) differ",
        "--repair --delete-extra`",
    ] {
        assert!(stdout.contains(part), "{part}: {stdout}");
    }

    let load = pipeline.start_load(RATE, StdRng::seed_from_u64(2)).await;
    faults::find_and_repair(&pipeline, &cluster, &faults, load).await;
    pipeline.remove(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_follows_avro_and_a_renamed_topic_from_mysql_to_a_search_index() {
    let plan = Plan {
        source: Service::MySql,
        target: Service::OpenSearch,
        format: Format::Avro,
        has_renames: true,
        ..POSTGRES_COPY
    };
    let (services, cluster) = start(plan).await;
    let pipeline = Pipeline::create(&services, &cluster, "verify_search", plan).await;
    assert_equal_under_load(&pipeline, &cluster).await;

    let faults = faults::one_of_each(plan.idle_ids());
    faults::plant(&pipeline, &faults).await;
    let load = pipeline.start_load(RATE, StdRng::seed_from_u64(2)).await;
    faults::find_and_repair(&pipeline, &cluster, &faults, load).await;
    pipeline.remove(&cluster).await;
}

#[derive(Clone, Copy, Debug)]
enum Disruption {
    Ddl,
    DeletedRecords,
    ControlPlaneKill,
    WorkerKill,
}

/// Returns the verification if the source has one of this number.
async fn verification(cluster: &Cluster, source: &str, number: u64) -> Option<v1::Verification> {
    let path = format!("/connectors/{source}/verifications/{number}");
    let (status, body) = cluster.rest.call(reqwest::Method::GET, &path, None).await;
    status.is_success().then(|| serde_json::from_value(body).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_never_calls_a_damaged_copy_equal_when_it_is_disrupted() {
    use Disruption::{ControlPlaneKill, Ddl, DeletedRecords, WorkerKill};

    let (services, mut cluster) = start(POSTGRES_COPY).await;
    let pipeline = Pipeline::create(&services, &cluster, "verify_disrupted", POSTGRES_COPY).await;
    let (source, sink) = (pipeline.source_name.as_str(), pipeline.sink_name.as_str());
    // Not the last row, which is the one whose event a restarted connector could send again.
    let (id, kind, stage) = (POSTGRES_COPY.rows - 50, Kind::Changed, Stage::Sink);
    faults::plant(&pipeline, &[Fault { id, kind, stage }]).await;

    for (number, disruption) in (1..).zip([Ddl, DeletedRecords, ControlPlaneKill, WorkerKill]) {
        for connector in [source, sink] {
            cluster.rest.wait_running(connector, 1).await;
        }
        let arguments = [
            "verify",
            source,
            "--sink",
            sink,
            "--rate-limit=100",
            "--lag-timeout=15s",
        ];
        let mut kcctl = cluster.start_kcctl(&arguments, &format!("verify-{number}.txt"));
        let is_reading = || async {
            let current = verification(&cluster, source, number).await?;
            let counts = current.result?.counts?;
            let has_begun = counts.source_rows + counts.topic_records + counts.target_rows > 0;
            (has_begun && current.ended_ms.is_none()).then_some(())
        };
        let began = wait_until("the verification to read rows", TIMEOUT, is_reading).await;
        assert!(
            began.is_ok(),
            "before {disruption:?}: {}",
            kcctl.output().unwrap()
        );
        match disruption {
            Ddl => {
                pipeline
                    .source
                    .execute("ALTER TABLE items ADD COLUMN added int")
                    .await;
            }
            DeletedRecords => services
                .topics()
                .delete_records(&pipeline.topic, 0)
                .await
                .unwrap(),
            ControlPlaneKill => cluster.kill_control_plane().await,
            WorkerKill => cluster.kill_worker(0).await,
        }

        let code = kcctl.wait(TIMEOUT).await.unwrap().code();
        let output = format!("after {disruption:?}: {}", kcctl.output().unwrap());
        println!("{output}");
        let ended = verification(&cluster, source, number).await.unwrap();
        assert!(ended.ended_ms.is_some(), "kcctl follows it to its end; {output}");
        assert!(
            !pipeline.differences().await.is_empty(),
            "the fault remains; {output}"
        );
        let state = ended.result.unwrap().state;
        assert_ne!(state, "EQUAL", "{output}");
        assert_eq!(code, Some(pipeline::exit_code(&state)), "{output}");
    }
    pipeline.remove(&cluster).await;
}
