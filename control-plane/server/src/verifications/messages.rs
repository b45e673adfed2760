//! Conversions between stored verifications and their wire messages.

use towpath_state::{VerificationCounts, VerificationRequest, Verifications, VerifiedTables};
use towpath_wire::v1;

/// The maximum number of table names in a stored result.
const MAX_DIFFERING_TABLES: usize = 100;

pub(crate) fn stored_request(request: v1::StartVerificationRequest) -> VerificationRequest {
    VerificationRequest {
        tables: request.tables,
        sink: Some(request.sink).filter(|sink| !sink.is_empty()),
        repair: request.repair,
        delete_extra: request.delete_extra,
        max_deletes: request.max_deletes,
        rate_limit: request.rate_limit,
        lag_timeout_ms: request.lag_timeout_ms,
    }
}

pub(crate) fn wire_request(source: &str, request: &VerificationRequest) -> v1::StartVerificationRequest {
    v1::StartVerificationRequest {
        connector: source.to_owned(),
        tables: request.tables.clone(),
        sink: request.sink.clone().unwrap_or_default(),
        repair: request.repair,
        delete_extra: request.delete_extra,
        max_deletes: request.max_deletes,
        rate_limit: request.rate_limit,
        lag_timeout_ms: request.lag_timeout_ms,
    }
}

pub(super) fn stored_counts(counts: v1::VerificationCounts) -> VerificationCounts {
    VerificationCounts {
        source_rows: counts.source_rows,
        topic_records: counts.topic_records,
        target_rows: counts.target_rows,
        missing: counts.missing,
        extra: counts.extra,
        changed: counts.changed,
        repaired: counts.repaired,
        not_retained: counts.not_retained,
        unchecked: counts.unchecked,
        schema_differences: counts.schema_differences,
    }
}

pub(super) fn stored_tables(
    tables: &[v1::TableVerification],
    request: &VerificationRequest,
    known: Option<&Verifications>,
) -> VerifiedTables {
    let differing = tables.iter().filter(|table| table.state == "DIFFERENT");
    let mut differing: Vec<String> = differing.map(|table| table.table.clone()).collect();
    if differing.len() > MAX_DIFFERING_TABLES {
        differing.clear();
    }

    // A table with a gap counts as compared if all its differences were found and repaired.
    let is_compared = |table: &v1::TableVerification| {
        let counts = table.counts.unwrap_or_default();
        table.state != "INCONCLUSIVE" || (counts.repaired > 0 && counts.unchecked == 0)
    };
    // A verification that ran to its end omits only the tables that the source no longer captures.
    let is_complete = tables.iter().any(is_compared);
    // An entry such as `db.*` stands for tables that the source's user cannot see.
    let hides_tables = tables.iter().any(|table| table.table.ends_with(".*"));
    let is_compared_again = |name: &&String| {
        let table = tables.iter().find(|table| table.table == **name);
        is_complete && request.includes(name) && table.map_or(!hides_tables, is_compared)
    };

    let unresolved = known.into_iter().flat_map(|known| &known.unresolved);
    let earlier = unresolved
        .filter_map(|earlier| earlier.result.as_ref())
        .flat_map(|result| &result.tables.differing);
    VerifiedTables {
        differing,
        compared_again: earlier.filter(is_compared_again).cloned().collect(),
    }
}

pub(crate) fn wire_counts(counts: VerificationCounts) -> v1::VerificationCounts {
    v1::VerificationCounts {
        source_rows: counts.source_rows,
        topic_records: counts.topic_records,
        target_rows: counts.target_rows,
        missing: counts.missing,
        extra: counts.extra,
        changed: counts.changed,
        repaired: counts.repaired,
        not_retained: counts.not_retained,
        unchecked: counts.unchecked,
        schema_differences: counts.schema_differences,
    }
}
