//! A run on three brokers. Keyed records flow while brokers restart, too few replicas are in sync and a topic is
//! recreated, and while tasks move between workers.

mod plan;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use towpath_testkit::topics::{Message as _, Topics};
use towpath_testkit::{TimedOut, wait_until};

use self::plan::{KafkaFault, SOURCES};
use crate::cluster::Cluster;
use crate::faults::{self, Ended};
use crate::journal::Journal;
use crate::numbers::Numbers;
use crate::oracles::delivered::{self, Line, Written};
use crate::plan::Plan;
use crate::run::{Report, RunError, keep_looking};
use crate::settled;
use crate::watch::Watch;
use crate::work::Work;

const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two faults of Kafka. It also lets every broker learn that a topic was recreated.
const PAUSE: Duration = Duration::from_secs(2);

/// Creates and deletes the sources' topics.
struct Admin {
    topics: Topics,
    partitions: i32,
}

/// Executes the run of this seed, leaving its logs in `folder`.
///
/// # Errors
/// If the run could not be executed.
pub async fn run(seed: u64, faulty: Duration, folder: &Path) -> Result<Report, RunError> {
    let (plan, kafka_faults) = plan::new(seed, faulty);
    let journal = Arc::new(Journal::create(&folder.join("events.log"))?);
    let watch = Arc::new(Watch::new(Arc::clone(&journal)));
    let cluster = Arc::new(Cluster::start(&plan, folder, &watch).await?);
    let api = cluster.api(folder)?;
    let ended = Ended::default();
    let mut looking = JoinSet::new();
    looking.spawn(keep_looking(Arc::clone(&watch)));
    looking.spawn(faults::keep_alive(
        Arc::clone(&cluster),
        Arc::clone(&journal),
        Arc::clone(&ended),
    ));
    let bootstrap = cluster.broker.lock().await.bootstrap();
    let admin = Admin {
        topics: Topics::new(&bootstrap),
        partitions: plan.partitions.cast_signed(),
    };
    for source in 0..SOURCES {
        admin.create(source).await?;
    }
    let work = Work::create(&plan, &api.rest[0], folder).await?;
    settled::wait(&api, &watch).await?;
    journal.note(&format!(
        "everything runs: {:?}, {} partitions, {:?} per second",
        plan.delivery, plan.partitions, plan.rates
    ));

    let mut numbers = work.begin(&plan)?;
    let is_kafka_calm = AtomicBool::new(false);
    let (moves, firsts) = tokio::join!(
        disturb_workers(&plan, &cluster, &is_kafka_calm, &journal),
        async {
            let firsts = disturb_kafka(&kafka_faults, (&cluster, &admin), &numbers, &journal).await;
            is_kafka_calm.store(true, Ordering::Relaxed);
            firsts
        }
    );
    let firsts = firsts?;
    let mut written = Written::new();
    journal.note("all faults are repaired");
    for source in &mut numbers {
        let first = firsts.get(source.source()).copied().unwrap_or(0);
        written.insert(source.source().to_owned(), first..source.stop().await?);
    }

    let from = journal.now();
    let mut report = Report {
        faults: moves? + kafka_faults.len(),
        numbers: written.values().map(|numbers| numbers.end).sum(),
        ..Report::default()
    };
    let settled = settled::wait(&api, &watch).await;
    report.settled_after = journal.now() - from;
    let timeouts = [settled, work.wait_for_all(&written).await];
    report.violations.extend(
        timeouts
            .into_iter()
            .filter_map(Result::err)
            .map(|error| error.to_string()),
    );
    judge_topics(&plan, &admin.topics, &written, &mut report).await;
    looking.shutdown().await;
    report.violations.extend(watch.panics());
    report
        .violations
        .append(&mut ended.lock().unwrap_or_else(PoisonError::into_inner));
    Ok(report)
}

/// Injects the workers' faults for the plan's time, and until Kafka's are over. Returns how many there were.
async fn disturb_workers(
    plan: &Plan,
    cluster: &Cluster,
    is_kafka_calm: &AtomicBool,
    journal: &Journal,
) -> Result<usize, RunError> {
    let began = Instant::now();
    for (count, timed) in plan.faults.iter().enumerate() {
        sleep_until(began + timed.at).await;
        if timed.at >= plan.faulty && is_kafka_calm.load(Ordering::Relaxed) {
            return Ok(count);
        }
        cluster.inject(*timed, journal).await?;
    }
    Ok(plan.faults.len())
}

/// Injects Kafka's faults. Returns, for each recreated topic, the first number that was written afterwards. Earlier
/// numbers may be gone.
async fn disturb_kafka(
    faults: &[KafkaFault],
    (cluster, admin): (&Cluster, &Admin),
    numbers: &[Numbers],
    journal: &Journal,
) -> Result<BTreeMap<String, u64>, RunError> {
    let mut firsts = BTreeMap::new();
    sleep(PAUSE).await;
    for fault in faults {
        journal.note(&format!("{fault:?}"));
        match fault {
            KafkaFault::Restart {
                brokers,
                is_killed,
                lasts,
            } => {
                let kafka = cluster.broker.lock().await;
                kafka
                    .control(if *is_killed { "kill" } else { "stop" }, brokers)
                    .await?;
                sleep(*lasts).await;
                kafka.control("start", brokers).await?;
            }
            KafkaFault::Recreate(source) => {
                admin.delete(*source).await?;
                admin.create(*source).await?;
            }
        }

        journal.note(&format!("over: {fault:?}"));
        sleep(PAUSE).await;
        if let KafkaFault::Recreate(source) = *fault {
            firsts.insert(topic(source), numbers[source].written());
        }
    }
    Ok(firsts)
}

async fn judge_topics(plan: &Plan, topics: &Topics, written: &Written, report: &mut Report) {
    // Wait until the order is right or can no longer change, because a restarted task may still be resending records.
    let is_right = || async {
        let records = topics.read(written.keys().cloned().collect()).await;
        let records = records.map_err(|error| error.to_string())?;
        let lines = records.iter().map(|record| Line {
            partition: record.partition().unsigned_abs(),
            ..Line::read(&String::from_utf8_lossy(record.payload().unwrap_or_default()))
        });
        let lines: Vec<_> = lines.collect();
        let mut wrong = delivered::check(plan.delivery, plan.partitions, written, &lines);
        wrong.extend(delivered::stale(&lines));
        if wrong.is_empty() {
            Ok(delivered::repeats(&lines))
        } else {
            Err(wrong.join("; "))
        }
    };
    match wait_until("the topics to be right", Duration::from_secs(30), is_right).await {
        Ok(repeats) => report.repeats = repeats,
        Err(error) => report.violations.push(error.to_string()),
    }
}

fn topic(source: usize) -> String {
    format!("numbers-{source}")
}

impl Admin {
    /// Creates a source's topic. The first topic needs all its replicas, so any stopped broker blocks it while its
    /// producer serves other topics. The brokers may already have auto-created a deleted topic for its source.
    async fn create(&self, source: usize) -> Result<(), TimedOut> {
        let name = topic(source);
        let min_in_sync = if source == 0 { 3 } else { 2 };
        let created = || self.topics.ensure_replicated(&name, self.partitions, min_in_sync);
        wait_until("the topic's creation", ADMIN_TIMEOUT, created).await
    }

    async fn delete(&self, source: usize) -> Result<(), TimedOut> {
        let name = topic(source);
        wait_until("the topic's deletion", ADMIN_TIMEOUT, || {
            self.topics.delete(&name)
        })
        .await
    }
}
