//! `auto.backfill`: finds the tables whose rows have changed without being logged, and reads them again.
//!
//! PostgreSQL does not log DDL. The offset therefore holds a baseline, with a fingerprint of each table's catalog rows.
//! A check surveys the catalog, lets the stream reach the position of that survey, and only then acts on the
//! differences, so no older change can follow a truncate event. The stream also reveals columns and partitions that
//! were added and removed again between two surveys.
//!
//! If the key is unset, a [`Watch`] makes the same survey and comparison, but only backfills.

mod baseline;
mod check;
pub(crate) mod flaws;
mod probes;
mod watch;

pub(crate) use self::baseline::{Baseline, TableKey, select_for_snapshot, stale_tables, take_if_missing};
pub(crate) use self::check::Check;
pub(crate) use self::probes::has_unchecked_key;
pub(crate) use self::watch::{Arrival, Watch};
