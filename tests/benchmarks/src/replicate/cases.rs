//! The cases, systems and phases that are measured.

use clap::ValueEnum;
use serde::Serialize;

use crate::copy::cases::{Shape, Source};

/// Cases run in this order. All but `Mysql` copy from PostgreSQL to PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Case {
    /// A million rows of 7 columns, then updates in transactions of four rows
    Narrow,
    /// Narrow rows with random values, which compress poorly (native and ordered only)
    Random,
    /// Rows of 102 columns
    Wide,
    /// Rows with 20 kB of text that needs escaping
    Large,
    /// 200 narrow tables of 1,000 rows, then interleaved updates
    Tables,
    /// pgbench's tables, then its default transaction. For the default format, the history table gets a key
    Pgbench,
    /// A narrow table from MySQL to MySQL, then updates
    Mysql,
    /// 1,000 narrow rows, which shows the cost of starting a copy (native and ordered only)
    Tiny,
    /// `narrow` with a second index (native and ordered only)
    Indexed,
    /// 200,000 rows with a UUID, JSON, 660 bytes of text and a second index, then updates (native and ordered only)
    Documents,
    /// 1.3 million such rows, which take over 1 GB (native and ordered only)
    Gigabyte,
    /// One transaction that inserts two million rows (ordered only)
    Transaction,
    /// Ten million narrow rows (native and ordered only)
    TenMillion,
    /// 2,000 narrow tables of 50 rows, then interleaved updates
    ManyTables,
    /// 1,000 inserts per second for ten seconds, through topics with three replicas
    Latency,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum System {
    /// A PostgreSQL subscription into existing tables, or `mysqldump | mysql` and then a MySQL replica
    Native,
    /// `kcctl replicate --ordered`
    Ordered,
    /// The same on `towpath server --no-kafka`, in every case of `ordered`. The worker's figures cover the whole process
    Local,
    /// `kcctl replicate --topic-per-table`
    Default,
    /// Debezium's source and JDBC sink in Kafka Connect, into an existing table (`narrow` on loopback only)
    Debezium,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Phase {
    /// From the command until all existing rows are visible in the target.
    Copy,
    /// From resuming the stopped source until its last change is visible in the target.
    Backlog,
    /// Changes at a fixed rate.
    Stream,
}

/// A system, and its distance from both databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Setup {
    pub(super) round_trip_ms: u16,
    pub(super) system: System,
}

pub(super) struct Plan {
    pub(super) engine: Source,
    pub(super) shape: Shape,
    /// The rows of all tables at scale 1.
    pub(super) rows: u32,
    /// The row changes after the first copy at scale 1.
    pub(super) changes: u32,
}

impl Case {
    pub(super) fn plan(self) -> Plan {
        let (shape, rows, changes) = match self {
            Self::Narrow | Self::Pgbench => (Shape::Narrow, 1_000_000, 200_000),
            Self::Tiny => (Shape::Narrow, 1000, 0),
            Self::Indexed => (Shape::Narrow, 1_000_000, 100_000),
            Self::Documents => (Shape::Document, 200_000, 100_000),
            Self::Gigabyte => (Shape::Document, 1_300_000, 0),
            Self::Random => (Shape::Random, 300_000, 0),
            Self::Wide => (Shape::Wide, 100_000, 0),
            Self::Large => (Shape::Large, 20_000, 0),
            Self::Tables => (Shape::Many(200), 200_000, 100_000),
            Self::Mysql => (Shape::Narrow, 400_000, 100_000),
            Self::Transaction => (Shape::Narrow, 1000, 2_000_000),
            Self::TenMillion => (Shape::Narrow, 10_000_000, 0),
            Self::ManyTables => (Shape::Many(2000), 100_000, 100_000),
            Self::Latency => (Shape::Narrow, 1000, 10_000),
        };

        let engine = if self == Self::Mysql {
            Source::MySql
        } else {
            Source::Postgres
        };
        Plan {
            engine,
            shape,
            rows,
            changes,
        }
    }

    pub(super) fn systems(self) -> &'static [System] {
        match self {
            Self::Narrow => System::value_variants(),
            Self::Transaction => &[System::Ordered, System::Local],
            Self::Random
            | Self::Tiny
            | Self::Indexed
            | Self::Documents
            | Self::Gigabyte
            | Self::TenMillion => &[System::Native, System::Ordered, System::Local],
            _ => &[System::Native, System::Ordered, System::Local, System::Default],
        }
    }

    pub(super) fn phases(self) -> &'static [Phase] {
        match self {
            Self::Latency => &[Phase::Copy, Phase::Stream],
            _ if self.plan().changes == 0 => &[Phase::Copy],
            _ => &[Phase::Copy, Phase::Backlog],
        }
    }

    pub(super) fn brokers(self) -> i32 {
        if self == Self::Latency { 3 } else { 1 }
    }

    /// Whether the case runs only if `--only` names it.
    pub(super) fn is_optional(self) -> bool {
        matches!(self, Self::Gigabyte | Self::TenMillion)
    }

    /// The column that has an index in addition to the key.
    pub(super) fn indexed_column(self) -> Option<&'static str> {
        matches!(self, Self::Indexed | Self::Documents | Self::Gigabyte).then_some("customer")
    }
}
