//! Shows the health verdicts of the connectors in the files. A verdict never changes the exit code.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_rest::health::Verdict;

use super::plan::Plan;
use super::wait::POLL_INTERVAL;
use crate::api::Verdicts;
use crate::commands::health::setting_notices;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// How long to wait for complete verdicts. They stay partial while a worker of the connector is disconnected.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Warns about the connectors that are not healthy now, without waiting for changed ones to restart.
pub(super) async fn show_current(
    session: &Session<'_>,
    plans: &[Plan<'_>],
    is_applied: impl Fn(&str) -> bool,
) {
    let verdicts = session.verdicts().await;
    show_warnings_of_unchanged(session, plans, &verdicts);
    for plan in plans {
        let may_be_outdated = plan.stored.is_some() && plan.changes_anything() && is_applied(&plan.label);
        let remark = if may_be_outdated {
            " (this may predate the change; `--wait` shows its result)"
        } else {
            ""
        };
        let health = verdicts.get(&plan.label);
        for line in health.iter().flat_map(|health| session.reason_lines(health)) {
            session.printer.warning(&format!("{line}{remark}"));
        }
    }
}

/// Prints the configuration warnings of the connectors that `apply` did not validate, because they are unchanged.
pub(super) fn show_warnings_of_unchanged(session: &Session<'_>, plans: &[Plan<'_>], verdicts: &Verdicts) {
    let unchanged = plans.iter().filter(|plan| !plan.changes_config());
    for health in unchanged.filter_map(|plan| verdicts.get(&plan.label)) {
        session.print_warnings(&health.name, &setting_notices(health));
    }
}

/// Returns all verdicts once those of `names` are no longer partial, or at the deadline.
pub(super) async fn until_complete(session: &Session<'_>, names: &[&str], deadline: Instant) -> Verdicts {
    let deadline = deadline.min(Instant::now() + REPORT_TIMEOUT);
    loop {
        let verdicts = session.verdicts().await;
        let is_partial = |name: &&str| verdicts.get(*name).is_some_and(|health| health.is_partial);
        if !names.iter().any(is_partial) || Instant::now() + POLL_INTERVAL > deadline {
            return verdicts;
        }
        session.printer.waiting_for("the health reports of the workers");
        sleep(POLL_INTERVAL).await;
    }
}

/// Warns about each connector that is not healthy, and counts the others. Standard output keeps only the actions.
pub(super) fn show_final(session: &Session<'_>, names: &[&str], verdicts: &Verdicts) {
    let shown = || names.iter().filter_map(|name| verdicts.get(*name));
    for line in shown().flat_map(|health| session.reason_lines(health)) {
        session.printer.warning(&line);
    }
    let healthy: Vec<_> = shown()
        .filter(|health| health.verdict == Verdict::Healthy)
        .collect();
    let subject = match healthy.as_slice() {
        [] => return,
        [only] => format!("Connector {} is", sanitize_line(&only.name)),
        all => format!("{} connectors are", all.len()),
    };
    let mark = if healthy.iter().any(|health| health.is_partial) {
        " (partial: a worker has not reported)"
    } else {
        ""
    };
    session.printer.status(&format!("{subject} healthy{mark}"));
}
