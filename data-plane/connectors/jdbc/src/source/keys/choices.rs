//! Enums for the source's configuration keys that accept a fixed set of values.

use crate::keys::Choice;

/// `mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Bulk,
    Timestamp,
    Incrementing,
    TimestampIncrementing,
}

pub(crate) const MODES: &[&str] = &["", "bulk", "timestamp", "incrementing", "timestamp+incrementing"];

impl Choice for Mode {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("bulk", Self::Bulk),
        ("timestamp", Self::Timestamp),
        ("incrementing", Self::Incrementing),
        ("timestamp+incrementing", Self::TimestampIncrementing),
    ];
}

impl Mode {
    pub(crate) fn uses_incrementing(self) -> bool {
        matches!(self, Self::Incrementing | Self::TimestampIncrementing)
    }

    pub(crate) fn uses_timestamp(self) -> bool {
        matches!(self, Self::Timestamp | Self::TimestampIncrementing)
    }
}

/// `numeric.mapping`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NumericMapping {
    None,
    PrecisionOnly,
    BestFit,
    BestFitEagerDouble,
}

impl Choice for NumericMapping {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("none", Self::None),
        ("precision_only", Self::PrecisionOnly),
        ("best_fit", Self::BestFit),
        ("best_fit_eager_double", Self::BestFitEagerDouble),
    ];
}

/// `timestamp.granularity`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Granularity {
    ConnectLogical,
    MicrosLong,
    MicrosString,
    MicrosIso,
    NanosLong,
    NanosString,
    NanosIso,
}

pub(crate) const GRANULARITIES: &[&str] = &[
    "connect_logical",
    "micros_long",
    "micros_string",
    "micros_iso_datetime_string",
    "nanos_long",
    "nanos_string",
    "nanos_iso_datetime_string",
];

impl Choice for Granularity {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("connect_logical", Self::ConnectLogical),
        ("micros_long", Self::MicrosLong),
        ("micros_string", Self::MicrosString),
        ("micros_iso_datetime_string", Self::MicrosIso),
        ("nanos_long", Self::NanosLong),
        ("nanos_string", Self::NanosString),
        ("nanos_iso_datetime_string", Self::NanosIso),
    ];
}

pub(crate) const ISOLATIONS: &[&str] = &[
    "DEFAULT",
    "READ_UNCOMMITTED",
    "READ_COMMITTED",
    "REPEATABLE_READ",
    "SERIALIZABLE",
    "SQL_SERVER_SNAPSHOT",
];
