//! Sends the findings of this worker's units to the leader: all of them in each session, and then their changes.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_config::secrets::{SecretScope, masked};
use towpath_connect::Severity;
use towpath_runtime::diagnostics::{Diagnostics, UnitFinding, UnitFindings};
use towpath_types::{Epoch, UnitId};
use towpath_wire::parts::parts;
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

use super::encode::FRAME_BYTES;
use super::gaps::GapReporter;

const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two reports of a unit that differ only in their texts, such as in a count or an offset.
const TEXT_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The number of findings reported per unit. The most severe are kept.
const MAX_FINDINGS: usize = 16;
/// The maximum size of a message, fix or key.
const MAX_TEXT_BYTES: usize = 2_000;

#[derive(Debug)]
pub(crate) struct HealthReporter {
    diagnostics: Arc<Diagnostics>,
    /// When the findings are collected next.
    due_at: Instant,
    /// The last report of each unit. It is kept across sessions, so that a new leader gets the same `since_ms`.
    units: HashMap<UnitId, Reported>,
}

#[derive(Debug)]
struct Reported {
    epoch: Epoch,
    /// Each finding, with the time in milliseconds at which its problem was first collected.
    findings: Vec<(UnitFinding, i64)>,
    /// `None` if the report has not been sent in this session.
    sent_at: Option<Instant>,
}

impl Reported {
    fn is_outdated(&self, findings: &[UnitFinding]) -> bool {
        let Some(sent_at) = self.sent_at else { return true };
        let differs = |((old, _), new): (&(UnitFinding, i64), &UnitFinding)| {
            (old.code, old.severity, &old.key) != (new.code, new.severity, &new.key)
                || (old != new && sent_at.elapsed() >= TEXT_REFRESH_INTERVAL)
        };
        self.findings.len() != findings.len() || self.findings.iter().zip(findings).any(differs)
    }

    /// Returns when the finding's problem was first collected. A finding that changes from a notice to a problem, or
    /// back, counts as new.
    fn since_ms(&self, finding: &UnitFinding) -> Option<i64> {
        let is_notice = |finding: &UnitFinding| finding.severity == Severity::Notice;
        let same = self.findings.iter().filter(|(old, _)| {
            (old.code, &old.key, is_notice(old)) == (finding.code, &finding.key, is_notice(finding))
        });
        let closest = same.min_by_key(|(old, _)| old.message != finding.message);
        closest.map(|(_, since_ms)| *since_ms)
    }
}

impl HealthReporter {
    pub(crate) fn new(diagnostics: Arc<Diagnostics>) -> Self {
        Self {
            diagnostics,
            due_at: Instant::now(),
            units: HashMap::new(),
        }
    }

    /// Returns the session's reporter for the findings that the leader stores.
    pub(super) fn begin_session(&mut self) -> GapReporter {
        self.due_at = Instant::now();
        self.units.values_mut().for_each(|unit| unit.sent_at = None);
        GapReporter::new(Arc::clone(self.diagnostics.gap_queue()))
    }

    /// Waits until the findings are due, and returns the messages for those that have changed. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<FromWorker> {
        tokio::time::sleep_until(self.due_at).await;
        self.due_at = Instant::now() + COLLECT_INTERVAL;

        let changed = self.changes(self.diagnostics.findings(), towpath_clock::now_ms());
        let message = |units| FromWorker::HealthReports(v1::HealthReports { units });
        parts(changed, bytes_of).into_iter().map(message).collect()
    }

    fn changes(&mut self, units: Vec<UnitFindings>, now_ms: i64) -> Vec<v1::UnitHealth> {
        let mut previous = std::mem::replace(&mut self.units, HashMap::with_capacity(units.len()));
        let mut changed = Vec::new();
        for UnitFindings {
            unit,
            epoch,
            mut findings,
        } in units
        {
            findings.sort_by_key(|finding| Reverse(finding.severity));
            findings.truncate(MAX_FINDINGS);

            let reported = match previous.remove(&unit).filter(|last| last.epoch == epoch) {
                Some(last) if !last.is_outdated(&findings) => last,
                last => {
                    let dated = |finding| {
                        let since_ms = last.as_ref().and_then(|last| last.since_ms(&finding));
                        (finding, since_ms.unwrap_or(now_ms))
                    };
                    let reported = Reported {
                        epoch,
                        findings: findings.into_iter().map(dated).collect(),
                        sent_at: Some(Instant::now()),
                    };
                    changed.push(encode(&unit, &reported));
                    reported
                }
            };
            self.units.insert(unit, reported);
        }
        changed
    }
}

fn encode(unit: &UnitId, reported: &Reported) -> v1::UnitHealth {
    let reason = |(finding, since_ms): &(UnitFinding, i64)| v1::HealthReason {
        code: finding.code.to_owned(),
        severity: match finding.severity {
            Severity::Notice => v1::Severity::Notice,
            Severity::Degraded => v1::Severity::Degraded,
            Severity::Failing => v1::Severity::Failing,
        }
        .into(),
        message: safe_text(&finding.message),
        fix: safe_text(&finding.fix),
        key: finding.key.as_deref().map(|key| truncated(key).to_owned()),
        tasks: Vec::new(),
        since_ms: Some(*since_ms),
    };
    // Mask only this connector's secrets, because masking another connector's secret would reveal it to this
    // connector's owner.
    let scope = SecretScope::connector(unit.connector_name().as_str());
    v1::UnitHealth {
        unit: Some(unit.into()),
        epoch: reported.epoch.get(),
        findings: scope.enter(|| reported.findings.iter().map(reason).collect()),
    }
}

/// Masks the secrets in `text`, and then truncates it. Invariant 8: masking comes first, because a truncated secret
/// would not be recognized.
pub(super) fn safe_text(text: &str) -> String {
    truncated(&masked(text)).to_owned()
}

pub(super) fn truncated(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(MAX_TEXT_BYTES)).0
}

fn bytes_of(unit: &v1::UnitHealth) -> usize {
    let bytes = |reason: &v1::HealthReason| {
        FRAME_BYTES + reason.message.len() + reason.fix.len() + reason.key.as_ref().map_or(0, String::len)
    };
    FRAME_BYTES + unit.findings.iter().map(bytes).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use towpath_types::ConnectorName;

    use super::*;

    fn task(epoch: u64, findings: &[(Severity, &str)]) -> Vec<UnitFindings> {
        let finding = |&(severity, message): &(Severity, &str)| UnitFinding {
            code: "skipped-records",
            severity,
            message: message.to_owned(),
            fix: String::new(),
            key: None,
        };
        vec![UnitFindings {
            unit: UnitId::task(&ConnectorName::new("orders").unwrap(), 0),
            epoch: Epoch(epoch),
            findings: findings.iter().map(finding).collect(),
        }]
    }

    /// Returns the reported findings as `MESSAGE@SINCE`, or `None` if nothing is sent.
    fn sent(reporter: &mut HealthReporter, units: Vec<UnitFindings>, now_ms: i64) -> Option<String> {
        let findings = reporter.changes(units, now_ms).pop()?.findings;
        let text = |reason: &v1::HealthReason| format!("{}@{}", reason.message, reason.since_ms());
        Some(findings.iter().map(text).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn unit_is_reported_once_per_session_and_epoch_and_then_on_change() {
        use Severity::{Degraded, Failing};
        let reporter = &mut HealthReporter::new(Arc::default());
        assert_eq!(sent(reporter, task(1, &[]), 1).unwrap(), "");
        assert_eq!(sent(reporter, task(1, &[]), 2), None);
        assert_eq!(sent(reporter, task(1, &[(Degraded, "one")]), 3).unwrap(), "one@3");
        assert_eq!(sent(reporter, task(1, &[(Degraded, "two")]), 4), None);
        tokio::time::advance(TEXT_REFRESH_INTERVAL).await;
        assert_eq!(sent(reporter, task(1, &[(Degraded, "two")]), 5).unwrap(), "two@3");
        assert_eq!(sent(reporter, task(1, &[(Failing, "all")]), 6).unwrap(), "all@3");
        reporter.begin_session();
        assert_eq!(sent(reporter, task(1, &[(Failing, "all")]), 7).unwrap(), "all@3");
        assert_eq!(sent(reporter, task(2, &[(Failing, "all")]), 8).unwrap(), "all@8");
        assert_eq!(sent(reporter, task(2, &[]), 9).unwrap(), "");
    }

    #[test]
    fn report_keeps_the_most_severe_findings_and_bounds_their_texts() {
        let long = "€".repeat(MAX_TEXT_BYTES);
        let mut findings = vec![(Severity::Notice, "advice"); MAX_FINDINGS];
        findings.push((Severity::Failing, &long));
        let report = HealthReporter::new(Arc::default())
            .changes(task(1, &findings), 0)
            .remove(0);
        assert_eq!(report.findings.len(), MAX_FINDINGS);
        assert_eq!(report.findings[0].message, "€".repeat(MAX_TEXT_BYTES / 3));
    }
}
