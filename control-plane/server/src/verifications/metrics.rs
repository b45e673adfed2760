//! The metrics of verifications, for each source that has had one. They come from the replicated state, so every node
//! reports them and they survive a leader change.

use std::borrow::Cow;

use towpath_state::{ClusterState, VerificationOutcome, Verifications};
use towpath_telemetry::metrics::{Kind, Samples, number};

type Value = fn(&Verifications) -> Option<u64>;

const GAUGES: [(&str, &str, Value); 3] = [
    (
        "towpath_verification_last_result",
        "The latest verification that was not cancelled: 0 equal, 1 different, 2 inconclusive or failed",
        |verifications| Some(last(verifications)?.0),
    ),
    (
        "towpath_verification_last_end_timestamp_seconds",
        "When the latest verification that was not cancelled ended",
        |verifications| Some(last(verifications)?.1 / 1000),
    ),
    (
        "towpath_verification_differing_keys",
        "Keys that verifications found to differ, until a later one compares the same tables and sink",
        differing_keys,
    ),
];

pub(crate) fn write_metrics(out: &mut dyn Samples, state: &ClusterState) {
    for (family, help, value) in GAUGES {
        out.family(family, Kind::Gauge, help);
        for (source, verifications) in state.all_verifications() {
            if let Some(value) = value(verifications) {
                out.sample(&[("connector", Cow::Borrowed(source.as_str()))], number(value));
            }
        }
    }
}

/// Returns the exit code of `kcctl verify` and the end time.
fn last(verifications: &Verifications) -> Option<(u64, u64)> {
    verifications.recent.iter().rev().find_map(|verification| {
        let code = match verification.result.as_ref()?.outcome {
            VerificationOutcome::Equal => 0,
            VerificationOutcome::Different => 1,
            VerificationOutcome::Inconclusive | VerificationOutcome::Failed => 2,
            VerificationOutcome::Cancelled => return None,
        };
        Some((code, verification.ended_ms?))
    })
}

fn differing_keys(verifications: &Verifications) -> Option<u64> {
    let results = verifications
        .unresolved
        .iter()
        .filter_map(|one| one.result.as_ref());
    // Count at least one difference, so that the alert fires even if no key was rechecked and counted.
    let counts = results.map(|result| result.counts.differing().max(1));
    Some(counts.fold(0, u64::saturating_add))
}
