//! Checks that a run of the source continues the history that was copied, at the run's start and at each commit.

use super::ledger::Ledger;
use crate::messages::{Commit, Departure, ResumableLoad, Start, StreamState};

const OTHER_ORIGIN: &str = "the source is now another database";
const EARLIER_COPY: &str = "it was copied by an earlier pipeline, or before an offset reset";
const OTHER_HISTORY: &str = "the source may lack transactions that the copy has";
const OTHER_LOG: &str = "the source could not continue where it had stopped reading its log";
const RECORDS_MISSING: &str = "the change stream no longer has changes that the copy lacks";
const SNAPSHOT_LOST: &str = "the source restarted or reconnected, and a load from one snapshot cannot resume";

/// The source's history differs from the one that was copied.
#[derive(Debug)]
pub(super) struct Fork;

/// Accepts or refuses a run. Freezes all tables if changes may be missing.
pub(super) fn start(start: Start, latest_revision: u32, ledger: &mut Ledger) {
    let stream = ledger.stream();
    let is_other_origin = start.origin != stream.origin;
    let is_confirmed = stream.origin.is_empty() || (start.resync != 0 && start.resync != stream.resync);
    // Refuse a run from another origin or a forked history unless an operator has confirmed it, because the copy may
    // hold the only good data.
    let is_refused = (is_other_origin || stream.is_forked)
        && !is_confirmed
        && ledger.tables().iter().any(|table| table.visible.is_some());
    let is_adoption = stream.origin.is_empty() && start.fingerprint == stream.fingerprint;
    let loss = if is_other_origin && stream.origin.is_empty() {
        Some(EARLIER_COPY)
    } else if is_other_origin {
        Some(OTHER_ORIGIN)
    } else if stream.is_forked || (stream.is_unconfirmed && is_confirmed) {
        Some(OTHER_HISTORY)
    } else if start.log != stream.log {
        Some(OTHER_LOG)
    } else {
        (start.position > stream.position).then_some(RECORDS_MISSING)
    };

    for number in ledger
        .tables()
        .numbers(|table| loss.is_some() || table.is_receiving())
    {
        ledger.update(number, |table| table.discard_load(loss.unwrap_or(SNAPSHOT_LOST)));
    }
    for number in ledger.tables().numbers(|table| table.hold.load.is_some()) {
        ledger.update_load(number, ResumableLoad::pause);
    }

    let stream = ledger.stream_mut();
    stream.has_catalog = false;
    stream.early_catalogs = 0;
    stream.refused_origin = is_refused.then(|| start.origin.clone());
    if is_refused {
        return;
    }
    note_resync(&start, latest_revision, stream);

    if let Some(reason) = loss {
        if is_other_origin {
            mark_same_source(is_adoption, ledger);
        }
        freeze_all(reason, is_other_origin, ledger);
        let stream = ledger.stream_mut();
        stream.position = start.position;
        stream.catalog_position = 0;
        stream.lineage = 0;
    }

    let stream = ledger.stream_mut();
    stream.engine = start.engine;
    stream.origin = start.origin;
    stream.log = start.log;
    stream.is_forked = false;
    stream.is_unconfirmed = stream.lineage != 0;
    stream.resync = start.resync;
    stream.request = start.request;
    stream.fingerprint = start.fingerprint;
    stream.exclusions = start.exclusions;
}

/// Lets a new copy, and the tables that an operator has asked to resync, get the types of the latest revision.
fn note_resync(start: &Start, latest_revision: u32, stream: &mut StreamState) {
    // After an offset reset, the sink cannot tell a new request from an old one.
    let is_new = |request: u64, seen: u64| request != 0 && request != seen && !stream.origin.is_empty();
    let is_new_copy = stream.last_number == 0;
    if is_new_copy || is_new(start.resync, stream.resync) {
        stream.revision = latest_revision;
    }
    stream.awaits_resync |= is_new(start.request, stream.request);
}

/// Advances the position, unless the source is replaying earlier commits.
pub(super) fn commit(commit: Commit, stream: &mut StreamState) -> Result<(), Fork> {
    stream.early_catalogs = 0;
    if commit.position < stream.position {
        return Ok(());
    }
    if stream.is_unconfirmed && commit.lineage != 0 && commit.lineage != stream.lineage {
        return Err(Fork);
    }

    stream.position = commit.position;
    stream.lineage = commit.lineage;
    stream.is_unconfirmed = false;
    if commit.time != 0 {
        stream.time = commit.time;
    }
    Ok(())
}

/// Ignores the source from now on, until an operator requests a resync.
pub(super) fn refuse_fork(stream: &mut StreamState) {
    stream.is_forked = true;
    stream.has_catalog = false;
    stream.refused_origin = Some(stream.origin.clone());
}

/// Records which tables are from the new run's source, before they lose their IDs. A table that this pipeline omits can
/// then still be adopted by a later one.
fn mark_same_source(is_adoption: bool, ledger: &mut Ledger) {
    for number in ledger.tables().numbers(|_| true) {
        ledger.update(number, |table| {
            let progress = &mut table.progress;
            progress.is_from_same_source =
                is_adoption && (progress.id.is_some() || progress.is_from_same_source);
        });
    }
}

/// Freezes all tables as one cohort. `is_other_origin` means that the source database has changed, so the stored table
/// IDs no longer apply.
fn freeze_all(reason: &str, is_other_origin: bool, ledger: &mut Ledger) {
    let cohort = ledger.new_number();
    for number in ledger.tables().numbers(|_| true) {
        ledger.update(number, |table| {
            table.freeze(reason, cohort);
            table.progress.cohort = table.visible.as_ref().map_or(0, |_| cohort);
            if is_other_origin {
                table.depart(Departure::Released, cohort);
                table.progress.id = None;
            }
        });
    }
}
