//! When a job starts, takes effect and is cancelled.

use tokio::time::Instant;

use super::{table, two_tables};
use crate::sink::machine::jobs::JobSlot;
use crate::sink::machine::ledger::Ledger;
use crate::sink::target::Action;

/// Plans a job that indexes table 1, as a step of journal 7.
fn plan_index(ledger: &mut Ledger) -> JobSlot {
    ledger.update(1, |table| table.hold.is_unindexed = true);
    ledger.commit();

    let mut jobs = JobSlot::default();
    jobs.plan(Some(7), &[1], ledger, |ledger| {
        ledger.update(1, |table| table.hold.is_unindexed = false);
        vec![Action::NoWait]
    });
    jobs
}

#[test]
fn a_job_whose_transaction_is_rolled_back_never_starts() {
    let mut ledger = two_tables();
    let mut jobs = plan_index(&mut ledger);
    assert_eq!(jobs.start(&ledger, Instant::now()), None);

    jobs.roll_back();
    jobs.commit();

    assert_eq!(jobs.start(&ledger, Instant::now()), None);
}

#[test]
fn a_job_takes_effect_only_when_it_is_ready_and_keeps_later_counts() {
    let now = Instant::now();
    let mut ledger = two_tables();
    let mut jobs = plan_index(&mut ledger);
    ledger.commit();
    jobs.commit();

    assert!(jobs.start(&ledger, now).is_some());
    ledger.update(1, |table| table.progress.added_rows = 5);
    assert!(!jobs.cancel_if_outdated(ledger.tables()));
    jobs.poll(|| false);
    assert!(jobs.finish(&mut ledger, now).is_none());
    assert!(table(&ledger, 1).hold.is_unindexed);

    jobs.poll(|| true);
    assert!(jobs.finish(&mut ledger, now).is_some());
    assert!(!table(&ledger, 1).hold.is_unindexed);
    assert_eq!(table(&ledger, 1).progress.added_rows, 5);
}

#[test]
fn a_job_is_cancelled_only_by_a_change_of_its_own_table() {
    let mut ledger = two_tables();
    let mut jobs = plan_index(&mut ledger);
    ledger.commit();
    jobs.commit();

    ledger.update(2, |table| table.wanted = None);
    assert!(!jobs.cancel_if_outdated(ledger.tables()));

    ledger.update(1, |table| table.wanted = None);
    assert!(jobs.cancel_if_outdated(ledger.tables()));
    assert!(!jobs.is_busy());
}
