//! The tap of an ordered copy. It summarizes each batch, and omits the commits that an idle source sends every second.

use std::ops::ControlFlow;

use prost::Message as _;
use towpath_kafka_api::{ClientError, ConsumedRecord, OffsetRanges, TopicReader};
use towpath_wire::v1;

use super::tap::{MAX_ANSWER_BYTES, MAX_OFFSETS, SHOWN_BYTES};
use super::{shown, window};

/// How many more offsets are read at a time while only idle commits are found.
const STEP_OFFSETS: u32 = 200;
/// The display limit for a summary, which has several rows.
const SUMMARY_BYTES: usize = 256 << 10;

/// Reads the newest records of `rest`. The result has no cursor.
pub(super) fn tap(
    reader: &dyn TopicReader,
    mut rest: OffsetRanges,
    limit: u32,
) -> Result<v1::TappedRecords, ClientError> {
    let mut tapped = v1::TappedRecords::default();
    let mut step = 2 * limit;
    let mut searched = 0;
    let mut bytes = 0;
    while tapped.records.is_empty()
        && !tapped.is_partial
        && searched < MAX_OFFSETS
        && window::count(&rest) > 0
    {
        let wanted = window::newest(&rest, step, MAX_OFFSETS);
        for (range, tail) in rest.values_mut().zip(wanted.values()) {
            range.end = tail.start;
        }

        let unread = reader.read(wanted, &mut |record| {
            tapped
                .records
                .extend(show(record).inspect(|shown| bytes += shown.encoded_len()));
            while tapped.records.len() > limit as usize || bytes > MAX_ANSWER_BYTES {
                bytes -= tapped.records.remove(0).encoded_len();
                tapped.skipped += 1;
            }
            ControlFlow::Continue(())
        })?;

        tapped.skipped += window::count(&unread);
        tapped.is_partial = !unread.is_empty();
        searched += step;
        step = STEP_OFFSETS;
    }

    tapped.skipped += window::count(&rest);
    Ok(tapped)
}

/// Summarizes a record for display. Returns `None` for an idle commit.
fn show(mut record: ConsumedRecord) -> Option<v1::ShownRecord> {
    let Some(summary) = record.value.as_deref().and_then(towpath_copy::render::to_json) else {
        let mut shown = shown::raw(&record, SHOWN_BYTES);
        shown
            .problems
            .push("the value is damaged, or is not in a known format of ordered copies".to_owned());
        return Some(shown);
    };
    summary.get("entries").or(summary.get("fragment"))?;
    record.value = Some(summary.to_string().into());
    let mut shown = shown::raw(&record, SUMMARY_BYTES);
    shown.value.as_mut()?.format = "json".to_owned();
    Some(shown)
}
