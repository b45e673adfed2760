//! The backoff of loads that keep failing.

use std::time::Duration;

use tokio::time::Instant;

use super::{definition, two_tables};
use crate::messages::{LoadBegin, StagingPhase};
use crate::sink::machine::loads::Loads;

/// Begins a load of table 1.
fn begin(loads: &mut Loads, now: Instant) {
    let mut ledger = two_tables();
    ledger.update(1, |table| {
        table.staging = table.wanted.clone();
        table.progress.set_phase(StagingPhase::Empty);
    });

    let begin = LoadBegin {
        layout: Some(definition(1).layout()),
        ..LoadBegin::default()
    };
    loads.begin(begin, &mut ledger, now).unwrap();
}

#[test]
fn only_repeated_failures_of_one_table_delay_its_load() {
    let now = Instant::now();
    let mut loads = Loads::default();

    assert_eq!(loads.note_failure(1, now), None);
    assert_eq!(loads.note_failure(2, now), None);

    let second = loads.note_failure(1, now).unwrap();
    let third = loads.note_failure(1, now).unwrap();
    assert!(Duration::ZERO < second && second < third);
}

#[test]
fn a_failure_long_after_the_last_load_counts_as_the_first() {
    let now = Instant::now();
    let mut loads = Loads::default();
    loads.note_failure(1, now);
    begin(&mut loads, now);

    assert_eq!(loads.note_failure(1, now + Duration::from_secs(3600)), None);
}
