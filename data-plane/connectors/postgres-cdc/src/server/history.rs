//! Checks that an offset belongs to the server's log. A position alone does not tell: another server, a promoted standby
//! and a restored backup all write different changes at the same positions.

use futures::try_join;
use towpath_connect::{ConnectorError, Finding, FindingKind, Result, Severity};
use towpath_postgres_wire::{Connection, Lsn, Tuple};
use tracing::{debug, warn};

use super::database::{Database, is_true, parsed};
use super::position::{Position, Run, ServerId};
use super::slot::WAL_END;

pub(crate) const DATABASE_OID: &str =
    "(SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())";
/// An upper bound on the size of a checkpoint record. The margin is needed because an offset can lie at the end of a
/// shutdown checkpoint.
const CHECKPOINT_BYTES: u64 = 256;

/// Why the changes after an offset are not available.
pub(crate) enum Gap {
    /// The slot or the server is not the one that the offset came from. Every later check finds the mismatch again,
    /// until it is corrected.
    Mismatch(String),
    /// The slot has advanced past the offset. The server does not record who advanced or created a slot, so a lost
    /// change cannot be told from one that this connector delivered before its offset was restored from a backup.
    Ahead(String),
    /// The server has lost the end of its log. Once it has written as much again, the offset looks valid.
    Rewound(String),
    /// Another client has advanced the slot past a running task. A later task would only log that the slot is ahead.
    Consumed(String),
    /// A `Rewound` or `Consumed` gap that the offset already has.
    Stored(String),
}

impl Gap {
    pub(crate) fn reason(&self) -> &str {
        let (Self::Mismatch(reason)
        | Self::Ahead(reason)
        | Self::Rewound(reason)
        | Self::Consumed(reason)
        | Self::Stored(reason)) = self;
        reason
    }
}

pub(crate) struct Server {
    system: String,
    database_oid: u32,
    run: Run,
    pub(crate) is_standby: bool,
    wal_end: Lsn,
}

/// Reminds the operator of the slot on a former primary, which the task cannot reach.
#[derive(Default)]
pub(crate) struct FormerPrimary {
    pub(crate) finding: Option<Finding>,
}

impl FormerPrimary {
    pub(crate) fn note_runs(&mut self, stored: Option<Run>, current: Option<Run>, slot: &str) {
        let is_promoted = stored
            .zip(current)
            .is_some_and(|(stored, current)| current.timeline > stored.timeline);
        if !is_promoted || self.finding.is_some() {
            return;
        }
        let message = format!(
            "the server was promoted, and the slot `{slot}` may still retain WAL on the former primary"
        );
        let fix = format!(
            "if the former primary still has the slot, run `SELECT pg_drop_replication_slot('{slot}');` there, and not \
             on the new one; restarting the task clears this notice"
        );
        warn!("{message}; {fix}");
        self.finding = Some(Finding::new(
            FindingKind::RetainedLog,
            Severity::Notice,
            message,
            fix,
        ));
    }
}

impl Server {
    pub(crate) async fn read(database: &Database) -> Result<Self> {
        let identity = async {
            match &database.spare {
                Some(connection) => Ok(connection.identity().cloned()),
                None => Connection::identify(&database.settings.connection).await,
            }
        };
        let sql = format!(
            "SELECT (EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()) * 1000)::int8, \
             pg_catalog.pg_is_in_recovery(), {WAL_END}, {DATABASE_OID}"
        );
        let (identity, state) = try_join!(identity, database.connection.pipelined(&sql))?;

        let rows = identity.as_ref().zip(state.first());
        rows.and_then(|(identity, state)| Self::from_rows(identity, state))
            .ok_or_else(|| {
                ConnectorError::external("the server did not report its identifier, timeline and position")
            })
    }

    fn from_rows(identity: &Tuple, state: &Tuple) -> Option<Self> {
        Some(Self {
            system: parsed(identity, 0)?,
            database_oid: parsed(state, 3).unwrap_or_default(),
            run: Run {
                timeline: parsed(identity, 1)?,
                started_ms: parsed(state, 0)?,
            },
            is_standby: is_true(state, 1),
            wal_end: parsed(state, 2)?,
        })
    }

    /// See [`origin`].
    pub(crate) fn origin(&self) -> String {
        origin(&self.system, self.database_oid)
    }

    pub(crate) fn id(&self) -> ServerId {
        ServerId {
            system: self.system.as_str().into(),
            run: (!self.is_standby).then_some(self.run),
        }
    }

    /// Finds a gap between the position and the server's log. `slot_restart` is the oldest position that the slot
    /// retains.
    pub(crate) async fn find_gap(
        &self,
        database: &mut Database,
        position: &Position,
        slot_restart: Option<Lsn>,
    ) -> Result<Option<Gap>> {
        let system = &self.system;
        let wal_end = self.wal_end;
        let stored = position.server.as_ref();
        if let Some(stored) = stored.filter(|stored| *stored.system != **system) {
            return Ok(Some(Gap::Mismatch(format!(
                "the server has the system identifier {system}, but the offset is from {}",
                stored.system
            ))));
        }

        let stored = stored.and_then(|stored| stored.run);
        let is_behind = position.resume > wal_end;
        if self.is_standby && (is_behind || stored.is_some_and(|run| run.timeline > self.run.timeline)) {
            return Err(ConnectorError::retriable(format!(
                "the server's log ends at {wal_end} on timeline {}, before the offset; waiting for the standby",
                self.run.timeline
            )));
        }

        match (stored, slot_restart) {
            (Some(run), _)
                if run.timeline > self.run.timeline || (run.timeline < self.run.timeline && !is_behind) =>
            {
                self.check_timeline(database, run.timeline, position).await
            }
            // Report a gap only if the slot exists. Without the slot, this may be the wrong server, which must not
            // invalidate the offset.
            (_, Some(_)) if is_behind => Ok(Some(Gap::Rewound(format!(
                "the server's log ended at {wal_end}, before the offset, so the server was restored or has lost changes"
            )))),
            (Some(run), Some(restart)) if run != self.run && !self.is_standby => {
                check_restart(database, position, restart).await
            }
            _ => Ok(None),
        }
    }

    /// Checks that the server's timeline branched off the offset's timeline after the position.
    async fn check_timeline(
        &self,
        database: &mut Database,
        stored: i64,
        position: &Position,
    ) -> Result<Option<Gap>> {
        let current = self.run.timeline;
        let mut end = None;
        // A timeline has a higher number than its ancestors, and the first has no history.
        if current > stored {
            let mut connection = database.take_replication().await?;
            let history = connection.query(&format!("TIMELINE_HISTORY {current}")).await;
            connection.close().await;
            end = match history {
                Ok(rows) => rows.first().and_then(|row| end_of_timeline(row.text(1)?, stored)),
                Err(error) if error.is_transient() => return Err(error.into()),
                Err(error) => {
                    warn!(%error, "the server was promoted or restored, and its timeline history cannot be read; changes are lost if it lacks part of the log before the offset");
                    return Ok(None);
                }
            };
        }

        let reason = match end {
            Some(end) if position.resume.max(position.lsn) <= end => return Ok(None),
            Some(end) => format!(
                "the server left the offset's timeline {stored} at {end}, so it was promoted or restored without the later \
                 changes"
            ),
            None => format!(
                "the server's timeline {current} does not descend from the offset's timeline {stored}"
            ),
        };
        Ok(Some(Gap::Mismatch(reason)))
    }
}

/// Identifies a database. A standby and a physical backup have the origin of their primary.
pub(crate) fn origin(system: &str, database_oid: u32) -> String {
    format!("{system}/{database_oid}")
}

/// Finds where a timeline ended in a history file. Each line has an ancestor's number and the position at which the
/// next timeline branched off.
fn end_of_timeline(history: &str, timeline: i64) -> Option<Lsn> {
    history.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        (fields.next()?.parse::<i64>() == Ok(timeline)).then(|| fields.next()?.parse().ok())?
    })
}

/// Checks that a server which has restarted since the position was read did not start from an older copy. A shutdown
/// and a crash recovery both end the log with a checkpoint, so a last checkpoint before the position reveals an older
/// copy.
async fn check_restart(
    database: &mut Database,
    position: &Position,
    slot_restart: Lsn,
) -> Result<Option<Gap>> {
    let sql = "SELECT checkpoint_lsn FROM pg_catalog.pg_control_checkpoint()";
    let checkpoint: Option<Lsn> = match database.connection.query(sql).await {
        Ok(rows) => rows.first().and_then(|row| parsed(row, 0)),
        Err(error) if error.is_transient() => return Err(error.into()),
        Err(error) => {
            debug!(%error, "cannot read the server's last checkpoint");
            None
        }
    };
    // Ignore a checkpoint before the slot's restart position, because services with their own storage engine do not
    // keep the checkpoint position current.
    let is_early =
        |lsn: &Lsn| *lsn >= slot_restart && lsn.0.saturating_add(CHECKPOINT_BYTES) < position.resume.0;
    Ok(checkpoint.filter(is_early).map(|checkpoint| {
        Gap::Rewound(format!(
            "the server restarted with a log that ended at or before {checkpoint}, so it was restored or has lost changes"
        ))
    }))
}
