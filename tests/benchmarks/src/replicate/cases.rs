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
    /// `narrow` with a round trip of 20 ms to the target (ordered only)
    FarNarrow,
    /// `tables` with a round trip of 20 ms to the target (ordered only)
    FarTables,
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
    /// `kcctl replicate`
    Default,
    /// Debezium's source and JDBC sink in Kafka Connect, into an existing table (`narrow` only)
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
            Self::Narrow | Self::FarNarrow | Self::Pgbench => (Shape::Narrow, 1_000_000, 200_000),
            Self::Random => (Shape::Random, 300_000, 0),
            Self::Wide => (Shape::Wide, 100_000, 0),
            Self::Large => (Shape::Large, 20_000, 0),
            Self::Tables | Self::FarTables => (Shape::Many(200), 200_000, 100_000),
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
            Self::FarNarrow | Self::FarTables | Self::Transaction => &[System::Ordered, System::Local],
            Self::Random | Self::TenMillion => &[System::Native, System::Ordered, System::Local],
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

    /// For a case with a distant target, the same case without the delay.
    pub(super) fn on_loopback(self) -> Option<Self> {
        match self {
            Self::FarNarrow => Some(Self::Narrow),
            Self::FarTables => Some(Self::Tables),
            _ => None,
        }
    }
}
