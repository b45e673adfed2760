//! The writer's resumable loads. Each *scan* sends part of a table from its own snapshot, starting at a sink's cursor.
//! The sink keeps the table's changes meanwhile, so a scan is a [`Load`] without a family or a spool.

use super::Writer;
use super::loads::{Load, LoadId, Stage};
use crate::messages::entry::Kind;
use crate::messages::{LoadMode, LoadRows, Scan, ScanKind, ScanRequest};

/// How many times smaller than each paused load a table must be to pass them. The factor limits the number of loads in
/// progress, each of which has a growing journal.
const PASSING_FACTOR: u64 = 8;

/// Describes a table that the source can read from a cursor.
#[derive(Clone, Copy, Debug)]
pub struct Scannable {
    /// The estimated size.
    pub bytes: u64,
    /// The estimated number of rows, or 0.
    pub rows: u64,
    /// Whether a row can move past the cursor and keep its key.
    pub may_repeat_keys: bool,
}

impl Writer {
    /// Whether a sink waits for the table's next scan.
    pub fn is_resumed(&self, table: u64) -> bool {
        self.sinks
            .requests(table)
            .any(|(_, request)| request.scan.is_some())
    }

    /// Sorts wanted loads into the order in which they should get snapshots: first the tables that are much smaller
    /// than every paused load, then the paused loads in turn, then the rest. `describe` returns a table's ID and its
    /// estimated bytes.
    pub fn sort_loads<T>(&self, loads: &mut [T], describe: impl Fn(&T) -> (u64, u64)) {
        let paused = loads
            .iter()
            .map(&describe)
            .filter(|(table, _)| self.is_resumed(*table));
        let smallest = paused.map(|(_, bytes)| bytes).min().unwrap_or(u64::MAX);
        let passing_bytes = (smallest / PASSING_FACTOR).max(self.settings.scan_min_bytes);

        loads.sort_by_cached_key(|load| match describe(load) {
            (table, _) if self.is_resumed(table) => (1, self.batcher.window.last_begin(table)),
            (_, bytes) if bytes < passing_bytes => (0, bytes),
            (_, bytes) => (2, bytes),
        });
    }

    /// Whether a wanted family needs [`Self::prepare_scan`] instead of [`Self::prepare_family`].
    pub fn uses_scans(&self, family: &[u64], scannable: Option<Scannable>) -> bool {
        self.next_scan(family, scannable).is_some()
    }

    /// Prepares the scan that a sink has requested, or else sends an offer or a refusal and returns `None`.
    /// The caller must then open a snapshot as for [`Self::prepare_family`].
    pub fn prepare_scan(
        &mut self,
        family: &[u64],
        scannable: Option<Scannable>,
    ) -> Option<(LoadId, ScanRequest)> {
        let (table, scan) = self.next_scan(family, scannable)?;
        if self.is_in_transaction() || self.loads.contains_key(&table) {
            return None;
        }
        if scan.kind() != ScanKind::Unspecified {
            self.send_scan(table, scan);
            return None;
        }

        let request = scan.request.clone()?;
        self.family_count += 1;
        let id = LoadId {
            table,
            run: self.run(),
            family: self.family_count,
        };
        let load = Load {
            id,
            layout: scan.layout.clone()?,
            stage: Stage::Prepared,
            may_repeat_keys: !request.keys.is_empty()
                || (scannable?.may_repeat_keys && !request.cursor.is_empty()),
            scan: Some(scan),
        };

        self.loads.insert(table, load);
        Some((id, request))
    }

    /// Ends a scan whose cursor the source cannot use. The sink restarts the load.
    pub fn refuse_scan(&mut self, id: LoadId) {
        if let Some(mut scan) = self.load_mut(id).and_then(|load| load.scan.clone()) {
            self.abort(id.table, None);
            scan.set_kind(ScanKind::Refusal);
            self.send_scan(id.table, scan);
        }
    }

    /// Whether the load accepts rows. After [`Self::begin_load`], a scan still waits for the stream to reach its snapshot.
    pub fn has_begun(&self, id: LoadId) -> bool {
        self.is_loading(id) && self.loads[&id.table].stage == Stage::SendingRows
    }

    /// How many loads will continue as soon as a sink has read their offer or pause.
    pub(crate) fn paused_scans(&self) -> usize {
        self.batcher.window.paused_scans()
    }

    /// Begins the scans whose snapshots the stream has reached.
    /// Beginning earlier would let a failover leave rows in the sink that the stream never had.
    pub(super) fn begin_reached_scans(&mut self) {
        let position = self.position();
        let mut reached = Vec::new();
        for (&table, load) in &mut self.loads {
            let Stage::AwaitingPosition(awaited) = load.stage else {
                continue;
            };
            if awaited <= position {
                load.stage = Stage::SendingRows;
                reached.extend(load.scan.clone().map(|scan| (table, scan)));
            } else {
                self.loads_due.bring_forward(awaited);
            }
        }
        for (table, scan) in reached {
            self.send_scan(table, scan);
        }
    }

    pub(super) fn send_scan(&mut self, table: u64, mut scan: Scan) {
        scan.position = self.position();
        let is_offer = scan.kind() == ScanKind::Offer;
        self.batcher.window.note_begin(table);
        self.batcher.push(Kind::LoadRows(LoadRows {
            table,
            scan: Some(scan),
            ..LoadRows::default()
        }));
        if is_offer {
            self.batcher.seal_pause();
        }
    }

    /// Returns the table and the `Scan` entry that answer the next request, or `None` if the request needs a load from
    /// a single snapshot instead.
    fn next_scan(&self, family: &[u64], scannable: Option<Scannable>) -> Option<(u64, Scan)> {
        family.iter().find_map(|&id| {
            let table = self.tables.streamed(id)?;
            let request = self
                .sinks
                .next_request(id, &self.batcher.window, self.position())?;
            let scannable = scannable.filter(|_| family.len() == 1 && !table.key.is_empty());
            let kind = match (&request.scan, scannable) {
                (Some(_), Some(_)) => ScanKind::Unspecified,
                (Some(_), None) => ScanKind::Refusal,
                (None, _) => match LoadMode::try_from(request.mode?).ok()? {
                    LoadMode::Scans if scannable.is_some() => ScanKind::Offer,
                    LoadMode::Unspecified if scannable?.bytes >= self.settings.scan_min_bytes => {
                        ScanKind::Offer
                    }
                    LoadMode::Unspecified | LoadMode::Scans | LoadMode::OneSnapshot => return None,
                },
            };

            let scan = Scan {
                kind: kind.into(),
                layout: Some(table.layout()),
                request: request.scan.clone(),
                position: 0,
                estimated_rows: scannable.map_or(0, |scannable| scannable.rows),
            };
            Some((id, scan))
        })
    }
}
