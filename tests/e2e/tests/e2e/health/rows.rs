//! The two kinds of table rows, and the checks that each kind gets.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::history::{Change, History};
use super::pipeline::{CONFIDENTIAL, Environment, Kind, Pipeline, SetUp};
use super::steps::Step;
use super::systems::System;

/// How long a fault lasts after it was named. This includes an automatic restart of a failed task, and another round of
/// the connectors' periodic checks.
const FAULT_DURATION: Duration = Duration::from_secs(12);
/// How long a repaired connector must stay healthy, because one that is only restarting is healthy too.
const RECOVERY_DURATION: Duration = Duration::from_secs(5);
/// The minimum observation of a healthy row, which is longer than the default interval between offset commits.
const OBSERVATION: Duration = Duration::from_secs(65);

pub(super) struct Table {
    /// The connectors that use each server before the rows do.
    pub(super) warm_up: &'static [Kind],
    pub(super) breakages: &'static [Breakage],
    pub(super) healthy: &'static [Healthy],
}

impl Table {
    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        let breakages = self.breakages.iter().map(|row| row.name);
        breakages.chain(self.healthy.iter().map(|row| row.name))
    }
}

/// A fault of a pipeline that has already delivered a record.
pub(super) struct Breakage {
    pub(super) name: &'static str,
    pub(super) set_up: SetUp,
    pub(super) fault: &'static [Step],
    pub(super) expected: Expected,
    /// Afterwards, the connector is healthy and the record of every [`Step::Write`] arrives.
    pub(super) fix: &'static [Step],
}

/// A verdict, with the code of one of its reasons and the texts that this reason contains. `|` separates
/// alternative codes.
pub(super) enum Expected {
    Degraded(&'static str, &'static [&'static str]),
    Failing(&'static str, &'static [&'static str]),
}

/// A connector that must be healthy from its creation until the end of the test.
pub(super) struct Healthy {
    pub(super) name: &'static str,
    pub(super) set_up: SetUp,
    pub(super) steps: &'static [Step],
    /// Shows, after the observation, that the connector is in the state that the row is about.
    pub(super) proof: &'static [Step],
}

/// The key, the message and the fix of a reason.
fn text(reason: &Value) -> String {
    ["key", "message", "fix"]
        .map(|field| reason[field].as_str().unwrap_or_default())
        .join(" | ")
}

impl Breakage {
    pub(super) const HEADINGS: &str =
        "row | seconds to name | seconds to clear | verdict | code | key | message | fix";

    /// Returns the row's line of the printed table, and its system, whose shutdown would delay the other rows.
    pub(super) async fn run(&self, environment: &Environment, history: &History) -> (String, System) {
        let pipeline = Box::pin(Pipeline::create(environment, self.name, &self.set_up)).await;
        pipeline.perform(&[Step::Write, Step::Arrives]).await;
        history
            .wait_healthy(self.name, Instant::now(), Duration::ZERO)
            .await;
        assert!(
            history.was_always_healthy(self.name),
            "false alarm before the fault"
        );

        pipeline.perform(self.fault).await;
        let broken = Instant::now();
        let (named, reason) = tokio::select! {
            found = self.observe_fault(&pipeline, history, broken) => found,
            never = pipeline.repeat(self.fault) => match never {},
        };

        pipeline.perform(self.fix).await;
        let fixed = Instant::now();
        pipeline.perform(&[Step::Arrives]).await;
        let cleared = history.wait_healthy(self.name, fixed, RECOVERY_DURATION).await;
        for Change { health, .. } in history.since(self.name, broken) {
            let shows_secret = health.to_string().contains(CONFIDENTIAL);
            assert!(
                !shows_secret,
                "the verdict shows a password or a record: {health}"
            );
        }
        let seconds = |from: Instant, to: Instant| to.saturating_duration_since(from).as_secs_f64();
        let (to_name, to_clear) = (seconds(broken, named), seconds(fixed, cleared));
        let line = format!("{} | {to_name:.1} | {to_clear:.1} | {reason}", self.name);
        (line, pipeline.system)
    }

    /// Waits for the expected verdict, and checks that its cause stays. Returns when it appeared, and its description.
    async fn observe_fault(
        &self,
        pipeline: &Pipeline<'_>,
        history: &History,
        broken: Instant,
    ) -> (Instant, String) {
        let (verdict, code, texts) = match self.expected {
            Expected::Degraded(code, texts) => ("degraded", code, texts),
            Expected::Failing(code, texts) => ("failing", code, texts),
        };
        let texts: Vec<String> = texts.iter().map(|text| pipeline.expand(text)).collect();
        let causes = |health: &Value| {
            let mut reasons = health["reasons"].as_array().unwrap().clone();
            reasons.retain(|reason| {
                reason["severity"] != "notice" && texts.iter().all(|part| text(reason).contains(part))
            });
            reasons
        };
        let expected_reason = |health: &Value| {
            causes(health)
                .into_iter()
                .find(|reason| code.split('|').any(|code| reason["code"] == code))
        };
        let is_expected = |health: &Value| health["verdict"] == verdict && expected_reason(health).is_some();
        let named = history.wait_for(self.name, broken, is_expected).await;
        pipeline.fault_verdict.get_or_init(|| named.health.to_string());
        history.observe_until(named.at + FAULT_DURATION).await;
        for Change { health, .. } in history.since(self.name, named.at) {
            assert!(
                !causes(&health).is_empty(),
                "the cause disappeared before the fix: {health}"
            );
        }
        let reason = text(&expected_reason(&named.health).unwrap());
        (named.at, format!("{verdict} | {code} | {reason}"))
    }
}

impl Healthy {
    /// The caller checks the history after all other rows have ended too, and must keep the system until then.
    pub(super) async fn run(&self, environment: &Environment, history: &History) -> System {
        let pipeline = Box::pin(Pipeline::create(environment, self.name, &self.set_up)).await;
        pipeline.perform(self.steps).await;
        tokio::select! {
            () = history.observe_until(Instant::now() + OBSERVATION) => {}
            never = pipeline.repeat(self.steps) => match never {},
        }
        pipeline.perform(self.proof).await;
        pipeline.system
    }
}
