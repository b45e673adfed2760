//! Receives resumable loads. The staging table is held from the source's offer on, and each scan's rows commit together
//! with its cursor. The journal then corrects the rows that changed between scans.

use bytes::Bytes;
use foldhash::HashSet;

use super::casts::require_exact_keys;
use super::holds::start_journal;
use super::ledger::Ledger;
use super::transaction::OpenTransaction;
use crate::messages::{
    LoadEnd, LoadMode, LoadRows, ResumableLoad, Scan, ScanKind, ScanRequest, ScanState, StagingPhase,
};
use crate::references::relays;
use crate::sink::lacking::{MAX_KEYS, Requested};
use crate::sink::state::TableCopy;
use crate::sink::tables::Tables;
use crate::sink::target::{Mark, Place, Role, TableFault};

/// The size limit of a request for keys. It is needed because requests are sent in the sink's report.
const MAX_REQUEST_BYTES: usize = 64 << 10;
const REFUSED: &str = "the source cannot continue where the load paused, because the table was rewritten (as by \
    `VACUUM FULL`, `CLUSTER` or `pg_repack`), or its key's order or its privileges have changed";

/// How a resumable load of the table with this number has begun or ended.
#[derive(Debug)]
pub(super) enum Answer {
    /// The sink has accepted the source's offer.
    Accepted(u64),
    /// The source has refused a scan, so the load was discarded.
    Refused(u64),
}

impl ResumableLoad {
    pub(super) fn needs_scan(&self) -> bool {
        !self.is_scanned || (!self.lacking.is_empty() && !self.is_collecting)
    }

    /// Keeps the rows of an unfinished scan, and asks for the rest.
    pub(super) fn pause(&mut self) {
        if self.state() == ScanState::Receiving {
            self.set_state(ScanState::Wanted);
        }
    }

    /// Handles a scan that the source has ended early. A scan by key has no cursor, so its list of keys is halved to
    /// let it finish.
    fn shorten(&mut self) {
        self.pause();
        if let Some(request) = &mut self.request {
            request.keys.truncate(request.keys.len().div_ceil(2));
        }
    }

    /// Starts to receive a scan, and records that its rows will reflect changes up to `position`. The journal has been
    /// applied up to `drained`.
    fn begin(&mut self, position: u64, drained: u64) {
        self.set_state(ScanState::Receiving);
        if !self.is_scanned {
            self.scanned_at = self.scanned_at.max(position);
            self.all_read_at = self.scanned_at;
            return;
        }

        if self.fetched_at <= drained {
            self.fetched.clear();
        }
        self.fetched_at = self.fetched_at.max(position);
        self.fetched
            .extend(self.request.iter().flat_map(|request| &request.keys).cloned());

        if self.fetched.len() > MAX_KEYS {
            self.fetched.clear();
            self.all_read_at = self.all_read_at.max(self.fetched_at);
        }
    }

    fn complete(&mut self) {
        let keys = HashSet::from_iter(self.request.take().unwrap_or_default().keys);
        self.lacking.retain(|key| !keys.contains(key));
        self.is_scanned = true;
        self.set_state(ScanState::Unspecified);
    }
}

/// Whether the table can be loaded in scans, in which changes are applied to rows that were read at different times.
/// That requires a key, and no cascades that pass through a parent.
pub(super) fn can_scan(table: &TableCopy, tables: &Tables) -> bool {
    table.wanted.as_ref().is_some_and(|wanted| {
        let is_relayed = wanted.references.iter().any(|reference| {
            let parent = reference.parent.and_then(|id| tables.definition(id));
            parent.is_some_and(|parent| relays(parent, reference))
        });
        !wanted.key.is_empty() && !is_relayed && !table.casts_key()
    })
}

/// Takes the source's offer of a resumable load, or its answer to a request for a scan.
pub(super) fn begin(id: u64, scan: &Scan, ledger: &mut Ledger, open: &mut OpenTransaction) -> Option<Answer> {
    let table = ledger.tables().with_id(id)?;
    let number = table.progress.number;

    if scan.kind() == ScanKind::Offer {
        if table.progress.phase() != StagingPhase::Empty
            || table.progress.load_mode() == LoadMode::OneSnapshot
        {
            return None;
        }
        if !can_scan(table, ledger.tables()) {
            ledger.update(number, |table| {
                table.progress.set_load_mode(LoadMode::OneSnapshot);
            });
            return None;
        }
        accept_offer(number, scan, ledger, open);
        return Some(Answer::Accepted(number));
    }

    let is_answer = |load: &ResumableLoad| load.state() == ScanState::Wanted && load.request == scan.request;
    if !table.hold.load.as_ref().is_some_and(is_answer) {
        return None;
    }
    if scan.kind() == ScanKind::Refusal {
        ledger.update(number, |table| table.discard_load(REFUSED));
        return Some(Answer::Refused(number));
    }

    if !table.is_outdated(Role::Staging) && table.load_layout() == scan.layout {
        let drained = ledger.stream().journals[&table.hold.staging].position;
        ledger.update_load(number, |load| load.begin(scan.position, drained));
    }
    None
}

/// Asks again for a scan that has failed, or asks for lacking keys.
pub(super) fn request(number: u64, requested: &mut Requested, ledger: &mut Ledger) {
    let position = ledger.stream().position;
    ledger.update_load(number, |load| {
        requested.extend(load);

        let mut bytes = 0;
        let keys = load.lacking.iter().take(MAX_KEYS).take_while(|key| {
            let has_room = bytes < MAX_REQUEST_BYTES;
            bytes += key.len();
            has_room
        });

        load.request.get_or_insert(ScanRequest {
            position,
            cursor: Bytes::new(),
            keys: keys.cloned().collect(),
        });
        load.set_state(ScanState::Wanted);
    });
}

/// Takes a scan's rows. Rows of the first pass over the table go to `append`, and are loaded like any snapshot's rows.
pub(super) fn receive_rows(
    staging: &Place,
    rows: LoadRows,
    ledger: &mut Ledger,
    open: &mut OpenTransaction,
    append: impl FnOnce(LoadRows, &mut Ledger, &mut OpenTransaction) -> Result<(), TableFault>,
) -> Result<(), TableFault> {
    let table = ledger.tables().get(staging.number);
    let load = table.and_then(|table| table.hold.load.as_ref());
    let Some(load) = load.filter(|load| load.state() == ScanState::Receiving) else {
        return Ok(());
    };

    if load.is_scanned {
        // Write the rows as replacements, because an interrupted scan by key may have written them before.
        let rows = open.cast_rows(staging, rows, ledger)?;
        open.push_replacements(staging, rows, ledger)?;
    } else {
        // Copy the cursor, because a slice would keep the whole record in memory.
        let cursor = Bytes::copy_from_slice(&rows.cursor);
        ledger.update_load(staging.number, |load| {
            load.request.get_or_insert_default().cursor = cursor;
        });
        append(rows, ledger, open)?;
    }

    require_exact_keys(staging, ledger.tables())
}

/// Ends a scan. If it has failed, returns the load's journal, whose next step the caller must delay.
pub(super) fn end(number: u64, end: LoadEnd, ledger: &mut Ledger) -> Option<u64> {
    let mut failed_journal = None;
    ledger.update(number, |table| {
        let Some(load) = &mut table.hold.load else {
            return;
        };
        match (load.state(), &end.problem) {
            (ScanState::Unspecified, _) | (ScanState::Wanted, None) => return,
            (ScanState::Receiving, None) if end.is_aborted => load.shorten(),
            (ScanState::Receiving, None) => load.complete(),
            (_, Some(_)) => {
                load.shorten();
                load.set_state(ScanState::Unspecified);
                failed_journal = Some(table.hold.staging);
            }
        }

        // The problem of a held visible table stays until its own journal drains.
        if table.hold.visible == 0 || end.problem.is_some() {
            table.progress.stream_problem = end.problem;
        }
    });
    failed_journal
}

fn accept_offer(number: u64, offer: &Scan, ledger: &mut Ledger, open: &mut OpenTransaction) {
    let role = Role::Staging;
    start_journal(&[Mark { number, role }], ledger, open);

    // Request a snapshot no older than the offer or the sink's position, because the journal gets neither the
    // transactions before the offer, nor those that the source is replaying.
    let request = ScanRequest {
        position: offer.position.max(ledger.stream().position),
        ..ScanRequest::default()
    };
    ledger.update(number, |table| {
        table.progress.set_phase(StagingPhase::Following);
        table.progress.loaded_rows = 0;
        table.progress.estimated_rows = offer.estimated_rows;
        table.reset_load_counts();
        table.hold.is_unindexed = true;
        table.hold.load = Some(ResumableLoad {
            state: ScanState::Wanted.into(),
            request: Some(request),
            ..ResumableLoad::default()
        });
    });
}
