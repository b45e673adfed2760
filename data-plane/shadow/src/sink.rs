//! Feeds a sink's shadow from the real topics, starting at the offsets of Kafka Connect's consumer group.

mod feed;
mod rows;

use std::sync::Arc;
use std::time::{Duration, Instant};

use towpath_config::tenant::TopicAccess;
use towpath_connect::{ConnectorError, Result, TopicPartitionOffsets};
use towpath_kafka_api::{ClientOwner, GroupReader, Mark, ReadAs, Subscription};
use towpath_runtime::blocking::Caller;
use towpath_wire::v1;

pub(crate) use self::feed::Feed;
use self::rows::{Progress, Rows};
use crate::defaults::SaferDefaults;
use crate::differences::{Differences, Mismatch, Origin};
use crate::from_kafka;
use crate::isolation::{self, Channel};
use crate::plan::{Plan, SinkPlan};
use crate::report::{Evidence, Mean, PUBLISH_INTERVAL, Report, millis, phase};
use crate::tasks::Tasks;
use crate::topics::Follower;

/// The pause after a round without many records.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// How often the offsets of the group are read and the rows are compared.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Kafka Connect's default for `offset.flush.interval.ms`. Only a commit proves that it has written a record.
const CONNECT_COMMIT_INTERVAL: Duration = Duration::from_secs(60);

struct Run<'a> {
    plan: &'a Plan,
    tasks: Tasks<'a>,
    feed: Arc<Feed>,
    subscription: Subscription,
    follower: Follower,
    group: Box<dyn GroupReader>,
    /// The comparison of the target, or why there is none.
    rows: Result<Rows<'a>, String>,
    defaults: SaferDefaults,
    /// The end of the time in which records are collected, once the task runs.
    end: Option<Instant>,
    /// How far the topics had been read at `end`.
    last_offsets: Option<TopicPartitionOffsets>,
    /// The committed offsets of Kafka Connect and of the shadow.
    committed: [TopicPartitionOffsets; 2],
    /// Since when the awaited offsets have stood still.
    unchanged_since: Instant,
    lags: [Mean; 2],
}

pub(crate) fn run(plan: &Plan, sink: &SinkPlan, caller: &Caller, report: &Report) -> Result<Evidence> {
    let config = &plan.original.config;
    let clients = &plan.environment.clients;
    let owner = ClientOwner {
        connector: Arc::clone(&plan.connector),
        task: 0,
        overrides: config.with_prefix("consumer.override."),
    };
    let subscription = plan.environment.subscription(config)?;
    let plugins = isolation::plugins(plan);
    let feed = Arc::<Feed>::default();

    let mut run = Run {
        plan,
        follower: Follower::new(clients.reader(&owner, ReadAs::Consumer).map_err(from_kafka)?),
        group: clients.group_reader(&owner, &subscription).map_err(from_kafka)?,
        rows: Rows::open(plan, sink, &plugins, caller)?,
        tasks: Tasks::start(plan, caller, plugins, Channel::Sink(Arc::clone(&feed))),
        feed,
        subscription,
        defaults: SaferDefaults::new(config, &plan.environment.plugins.worker),
        end: None,
        last_offsets: None,
        committed: Default::default(),
        unchanged_since: Instant::now(),
        lags: Default::default(),
    };

    let [mut check_at, mut publish_at] = [Instant::now(); 2];
    loop {
        if Instant::now() >= check_at {
            run.check()?;
            check_at = Instant::now() + CHECK_INTERVAL;
        }
        let evidence = run.evidence();
        if evidence.is_some() || Instant::now() >= publish_at {
            run.publish(report);
            publish_at = Instant::now() + PUBLISH_INTERVAL;
        }
        if let Some(evidence) = evidence {
            return Ok(evidence);
        }

        let is_busy = run.read()?;
        caller.pause(if is_busy { Duration::ZERO } else { ROUND_PAUSE })?;
    }
}

impl Run<'_> {
    /// Passes the next records to the comparison and to the task. Returns whether there are probably more.
    fn read(&mut self) -> Result<bool> {
        if self.tasks.check()? {
            let end = Instant::now().checked_add(self.plan.duration);
            self.end = self.end.or(Some(
                end.ok_or_else(|| ConnectorError::config("the duration is too long"))?,
            ));
        }
        if self.last_offsets.is_none() && self.end.is_some_and(|end| Instant::now() >= end) {
            self.last_offsets = Some(self.follower.positions.clone());
            self.unchanged_since = Instant::now();
        }

        self.follower.positions.extend(self.feed.take_seeks());
        if self.end.is_none() || !self.feed.has_room() {
            return Ok(false);
        }

        let records = self.follower.read()?;
        if let Ok(rows) = &mut self.rows {
            rows.track(&records, &self.follower.positions, self.last_offsets.is_none())?;
        }
        let is_busy = records.len() >= 1_000;
        self.feed.push(records, &self.follower.positions);
        Ok(is_busy)
    }

    /// Follows new partitions, measures both runtimes, and compares the rows that are due.
    fn check(&mut self) -> Result<()> {
        let in_connect = self.group.committed().map_err(from_kafka)?;
        self.follow_new_partitions(&in_connect)?;

        let committed = [in_connect, self.feed.committed()];
        let ends = self.follower.ends()?;
        for (lag, committed) in self.lags.iter_mut().zip(&committed) {
            let behind = committed
                .iter()
                .filter_map(|(partition, offset)| Some(ends.get(partition)? - offset));
            lag.add(
                behind
                    .map(|records| u64::try_from(records).unwrap_or_default())
                    .sum(),
            );
        }

        // Only progress towards the last offsets counts, because a busy partition must not hide a stuck one.
        let awaited = |offsets: &TopicPartitionOffsets| {
            let last = self.last_offsets.iter().flatten();
            Vec::from_iter(
                last.map(|(partition, last)| offsets.get(partition).map(|offset| *offset.min(last))),
            )
        };
        if committed
            .iter()
            .map(awaited)
            .ne(self.committed.iter().map(awaited))
        {
            self.unchanged_since = Instant::now();
        }
        self.committed = committed;

        let Ok(rows) = &mut self.rows else { return Ok(()) };
        let [connect, towpath] = &self.committed;
        rows.check(&Progress { connect, towpath }, || self.follower.ends())
    }

    fn follow_new_partitions(&mut self, in_connect: &TopicPartitionOffsets) -> Result<()> {
        let mut partitions = self
            .follower
            .reader
            .partitions(&self.subscription)
            .map_err(from_kafka)?;
        partitions.retain(|partition| !self.follower.positions.contains_key(partition));
        for partition in &partitions {
            self.plan
                .environment
                .check_topic(&partition.topic, TopicAccess::Read)?;
        }

        // Without a committed offset, it is unknown whether Kafka Connect reads a partition's older records.
        let mark = if self.end.is_none() {
            Mark::End
        } else {
            Mark::Start
        };
        let mut starts = self.follower.offsets(&partitions, mark)?;
        for (partition, start) in &mut starts {
            *start = in_connect.get(partition).copied().unwrap_or(*start);
        }
        self.feed.assign(&starts);
        self.follower.positions.extend(starts);
        Ok(())
    }

    /// Returns `None` until the shadow has ended.
    fn evidence(&self) -> Option<Evidence> {
        let is_delivered = self.feed.has_delivered(self.last_offsets.as_ref()?);
        let rows = self.rows.as_ref().ok();
        if is_delivered && rows.is_none_or(Rows::is_settled) {
            return Some(rows.map_or(Evidence::OnlyRead, Rows::evidence));
        }

        let timeout = self.plan.lag_timeout + CONNECT_COMMIT_INTERVAL;
        let slow = if is_delivered {
            "a runtime has committed"
        } else {
            "Towpath has taken"
        };
        (self.unchanged_since.elapsed() >= timeout).then(|| {
            Evidence::Incomplete(format!(
                "{slow} none of the last records for {} s; check that both run, or raise `--lag-timeout`",
                timeout.as_secs()
            ))
        })
    }

    fn publish(&self, report: &Report) {
        let usage = self.tasks.usage();
        let (compared, mut differences, notes) = match &self.rows {
            Ok(rows) => (rows.compared(), rows.differences(), rows.notes()),
            Err(reason) => {
                let note = format!("the sink's output was not compared: {reason}");
                (usage.read, Differences::new(&self.plan.ignored), vec![note])
            }
        };

        let nowhere = Origin {
            place: "",
            position: None,
            key: None,
        };
        let skipped = Mismatch::new("skipped", None, self.tasks.record_error().map(Into::into));
        differences.add_times(&nowhere, &skipped, usage.skipped);

        let mut topics = Vec::from_iter(
            self.follower
                .positions
                .keys()
                .map(|partition| partition.topic.to_string()),
        );
        topics.dedup();
        let [connect_lag, towpath_lag] = self.lags.map(|lag| {
            Some(v1::ShadowLag {
                records: lag.get()?,
                ms: None,
            })
        });

        report.update(|shadow| {
            shadow.reason = phase(self.end.map(|end| end.saturating_duration_since(Instant::now())));
            shadow.compared = compared;
            shadow.compares_rows = self.rows.is_ok();
            shadow.differences = differences.to_wire(&self.defaults);
            shadow.notes = notes;
            shadow.topics = topics;
            shadow.connect_lag = connect_lag;
            shadow.towpath_lag = towpath_lag;
            shadow.cpu_ms = millis(usage.cpu);
        });
    }
}
