//! Conversions between stored verifications and their wire messages.

use towpath_state::{VerificationCounts, VerificationRequest};
use towpath_wire::v1;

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
    }
}
