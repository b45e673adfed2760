//! Copies the offsets of a connector that is stopped on both sides. The clusters often share an offsets topic, but no
//! API reports whether they do.

use std::collections::HashMap;

use serde_json::Value;

use super::args::OffsetsFrom;
use super::journal::{Entry, checksum};
use super::sides::Sides;
use crate::api::{Offset, Offsets};
use crate::failure::{CommandError, MigrateError, Side};
use crate::untrusted_text::sanitize_line;

/// Copies the offsets to the entry's owner. Returns their checksum, for detecting later changes, or `None` for a sink
/// and when the owner's offsets are kept.
pub(super) async fn copy(
    sides: &Sides<'_>,
    name: &str,
    entry: Entry,
    chosen: Option<OffsetsFrom>,
) -> Result<Option<u32>, CommandError> {
    let to = entry.owner;
    let origin = &sides.session(to.other()).cluster;
    let destination = &sides.session(to).cluster;

    // Copy nothing for a sink, because it has the same consumer group on both sides.
    if origin.connector(name).await?.kind == "sink" {
        return Ok(None);
    }

    let newest = origin.offsets(name).await?.offsets;
    let present = destination.offsets(name).await?.offsets;
    let [newest_by_partition, present_by_partition] = [&newest[..], &present].map(by_partition);
    let is_present = |new: &Offset| present_by_partition.get(&new.partition) == Some(&&new.offset);
    let has_changed = |offsets: &[Offset]| entry.offsets.is_some_and(|left| left != checksum(offsets.iter()));
    if to == Side::Connect && has_changed(&present) && chosen != Some(OffsetsFrom::Towpath) {
        // Kafka Connect's offsets have changed, which has two explanations. With a shared topic, they can be ahead of
        // Towpath's after a crash. With separate topics, the connector ran there again, perhaps by accident, and they
        // may be far behind. Source offsets have no order, so only the user can decide.
        if chosen.is_none() && has_changed(&newest) && !newest.iter().all(is_present) {
            return Err(MigrateError::OffsetsDiverged.into());
        }
        sides.towpath.printer.note(&format!(
            "{}: the offsets in Kafka Connect have advanced since the move, and are kept",
            sanitize_line(name)
        ));
        return Ok(None);
    }

    let handed_over = checksum(newest.iter());
    let mut changes: Vec<Offset> = present
        .iter()
        .filter(|old| !newest_by_partition.contains_key(&old.partition))
        .map(|old| Offset {
            partition: old.partition.clone(),
            offset: Value::Null,
        })
        .collect();

    // Towpath may not have read all of a shared offsets topic, so an offset missing there was not necessarily reset.
    if to == Side::Connect && !changes.is_empty() {
        sides.towpath.printer.warning(&format!(
            "{}: Kafka Connect keeps {} offset(s) that Towpath does not have",
            sanitize_line(name),
            changes.len()
        ));
        changes.clear();
    }

    changes.extend(newest.iter().filter(|new| !is_present(new)).cloned());
    if !changes.is_empty() {
        destination
            .alter_offsets(name, &Offsets { offsets: changes })
            .await?;
    }
    Ok(Some(handed_over))
}

fn by_partition(offsets: &[Offset]) -> HashMap<&Value, &Value> {
    offsets
        .iter()
        .map(|stored| (&stored.partition, &stored.offset))
        .collect()
}
