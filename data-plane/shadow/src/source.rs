//! Compares the records of a source's shadow with those that Kafka Connect writes to the source's topics.
//!
//! `documents` parses the records of both runtimes, `matching` pairs them, and `comparison` finds a pair's differences.

mod comparison;
mod debezium;
mod documents;
mod matching;
mod production;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use towpath_connect::Result;
use towpath_runtime::blocking::Caller;
use towpath_wire::v1;

use self::comparison::Comparison;
use self::documents::Parser;
use self::matching::{Matcher, Side};
use self::production::Production;
use crate::defaults::SaferDefaults;
use crate::isolation::{self, Channel, Sent};
use crate::plan::{Plan, SourcePlan};
use crate::report::{Evidence, Mean, PUBLISH_INTERVAL, Report, millis, phase};
use crate::tasks::Tasks;

/// The most batches that the tasks may be ahead of the comparison.
const QUEUED_BATCHES: usize = 32;
/// The pause after a round without many records. Each round asks the brokers for their end offsets.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

struct Run<'a> {
    plan: &'a Plan,
    /// Declared before `tasks`, so that a task that waits for room can stop.
    sent: mpsc::Receiver<Sent>,
    tasks: Tasks<'a>,
    production: Production<'a>,
    parser: Parser<'a>,
    matcher: Matcher,
    comparison: Comparison,
    defaults: SaferDefaults,
    began: Instant,
    /// The number of records that each runtime is behind the other, by [`Side`].
    lags: [Mean; 2],
}

pub(crate) fn run(plan: &Plan, source: &SourcePlan, caller: &Caller, report: &Report) -> Result<Evidence> {
    let plugins = isolation::plugins(plan);
    let parser = Parser::new(plan, &plugins, caller)?;
    // Find the ends of the topics first, so that they hold every change that the tasks will read.
    let production = Production::open(plan, &source.topics)?;
    let (sender, sent) = mpsc::channel(QUEUED_BATCHES);
    let early = if source.offsets.is_some() {
        Side::Towpath
    } else {
        Side::Connect
    };

    let mut run = Run {
        plan,
        sent,
        tasks: Tasks::start(plan, caller, plugins, Channel::Source(sender)),
        comparison: Comparison::new(&plan.ignored),
        production,
        parser,
        matcher: Matcher::new(early, plan.duration, plan.lag_timeout),
        defaults: SaferDefaults::new(&plan.original.config, &plan.environment.plugins.worker),
        began: Instant::now(),
        lags: Default::default(),
    };

    let mut published_at = Instant::now();
    while !run.matcher.is_finished(run.began.elapsed()) {
        let is_busy = run.round()?;
        if published_at.elapsed() >= PUBLISH_INTERVAL {
            published_at = Instant::now();
            run.publish(report);
        }
        caller.pause(if is_busy { Duration::ZERO } else { ROUND_PAUSE })?;
    }
    run.publish(report);
    Ok(Evidence::Complete)
}

impl Run<'_> {
    /// Compares the records that have arrived. Returns whether the tasks have more.
    fn round(&mut self) -> Result<bool> {
        let is_running = self.tasks.check()?;
        self.matcher.note_tasks(is_running, self.began.elapsed());

        for _ in 0..QUEUED_BATCHES {
            let sent = self.matcher.has_room(Side::Towpath).then(|| self.sent.try_recv());
            let Some(Ok(sent)) = sent else { break };
            for record in sent.records {
                if let Some(document) = self.parser.parse_sent(record, sent.task, sent.at_ms)? {
                    self.production.include(&document.topic)?;
                    self.matcher.add(Side::Towpath, document, self.began.elapsed());
                }
            }
        }

        let records = if self.matcher.has_room(Side::Connect) {
            self.production.read()?
        } else {
            Vec::new()
        };
        let is_busy =
            records.len() >= 1_000 || (!self.sent.is_empty() && self.matcher.has_room(Side::Towpath));
        for record in records {
            if let Some(document) = self.parser.parse_consumed(record)? {
                self.matcher.add(Side::Connect, document, self.began.elapsed());
            }
        }

        self.matcher.expire(self.began.elapsed());
        for outcome in self.matcher.take_outcomes() {
            self.comparison
                .add(outcome, |document| self.production.partition_for(document));
        }
        Ok(is_busy)
    }

    fn publish(&mut self, report: &Report) {
        for side in [Side::Connect, Side::Towpath] {
            self.lags[side as usize].add(self.matcher.behind(side));
        }
        let lag = |side: Side| v1::ShadowLag {
            records: self.lags[side as usize].get().unwrap_or_default(),
            ms: self.comparison.delays[side as usize].get(),
        };

        let usage = self.tasks.usage();
        let mut notes = self.parser.notes();
        if let Some(error) = self.tasks.record_error().filter(|_| usage.skipped > 0) {
            notes.push(format!(
                "Towpath has skipped {} records, the first in {error}",
                usage.skipped
            ));
        }
        if self.comparison.has_unmatched {
            notes.push(format!(
                "a record counts as missing or extra after {} s; if a runtime is further behind, raise `--lag-timeout`",
                self.plan.lag_timeout.as_secs()
            ));
        }

        report.update(|shadow| {
            shadow.reason = phase(self.matcher.time_left(self.began.elapsed()));
            shadow.compared = self.comparison.pairs;
            shadow.differences = self.comparison.differences.to_wire(&self.defaults);
            shadow.notes = notes;
            shadow.topics = self.production.topics();
            shadow.connect_lag = Some(lag(Side::Connect));
            shadow.towpath_lag = Some(lag(Side::Towpath));
            shadow.cpu_ms = millis(usage.cpu);
        });
    }
}
