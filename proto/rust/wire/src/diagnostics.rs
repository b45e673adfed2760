//! Trims the diagnostics of a connector with very many tasks so that they fit in one gRPC message.

use crate::v1::{Failure, RecordError, UnitDiagnostics};

/// The size limit for all failures and record errors together. Clients usually accept messages of up to 4 MB.
const MAX_BYTES: usize = 3 * 1024 * 1024;
/// The approximate size of an entry's timestamps and numbers, in addition to its text.
const FRAME_BYTES: usize = 50;

/// Drops the oldest failures and record errors, evenly across units, until the rest fit the size limit.
pub fn shorten(units: &mut [UnitDiagnostics]) {
    let longest = units
        .iter()
        .map(|unit| unit.failures.len().max(unit.record_errors.len()))
        .max()
        .unwrap_or_default();

    let mut kept = vec![0; units.len()];
    let mut bytes = 0;
    'all: for age in 0..longest {
        for (unit, kept) in units.iter().zip(&mut kept) {
            let failure = unit.failures.iter().rev().nth(age).map_or(0, bytes_of_failure);
            let error = unit.record_errors.iter().rev().nth(age).map_or(0, bytes_of_error);
            bytes += failure + error;
            if bytes > MAX_BYTES {
                break 'all;
            }
            *kept = age + 1;
        }
    }

    for (unit, kept) in units.iter_mut().zip(kept) {
        let surplus = unit.failures.len().saturating_sub(kept);
        unit.failures.drain(..surplus);
        let surplus = unit.record_errors.len().saturating_sub(kept);
        unit.record_errors.drain(..surplus);
    }
}

fn bytes_of_failure(failure: &Failure) -> usize {
    FRAME_BYTES + failure.message.len()
}

fn bytes_of_error(error: &RecordError) -> usize {
    let source = [&error.source_partition_json, &error.source_offset_json];
    let source: usize = source.into_iter().flatten().map(String::len).sum();
    FRAME_BYTES + error.message.len() + error.class.len() + error.topic.len() + source
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(errors: i64, bytes: usize) -> UnitDiagnostics {
        let error = |time_ms| RecordError {
            time_ms,
            message: "x".repeat(bytes),
            ..RecordError::default()
        };
        UnitDiagnostics {
            record_errors: (0..errors).map(error).collect(),
            ..UnitDiagnostics::default()
        }
    }

    #[test]
    fn diagnostics_are_truncated_to_the_newest_errors_only_if_oversized() {
        let mut few = vec![unit(100, 2_000), unit(1, 1)];
        let before = few.clone();
        shorten(&mut few);
        assert_eq!(few, before);

        let mut many: Vec<_> = (0..3_000).map(|_| unit(100, 300)).collect();
        shorten(&mut many);
        let counts: Vec<_> = many.iter().map(|unit| unit.record_errors.len()).collect();
        assert!(counts.iter().all(|count| [2, 3].contains(count)), "{counts:?}");
        assert_eq!(many[0].record_errors.last().unwrap().time_ms, 99);
        let bytes: usize = many
            .iter()
            .flat_map(|unit| &unit.record_errors)
            .map(bytes_of_error)
            .sum();
        assert!(bytes <= MAX_BYTES && bytes > MAX_BYTES - 1_000, "{bytes}");
    }
}
