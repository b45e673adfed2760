//! The tables of a pipeline in the default format, from its source's status and its topics.

use std::collections::BTreeMap;

use towpath_types::ConnectorConfig;
use towpath_types::debezium::topics;
use towpath_wire::v1;

use super::millis;
use super::progress::Progress;

pub(super) fn describe(
    source: &ConnectorConfig,
    mut capture: v1::CaptureStatus,
    progress: &Progress,
    target: &mut v1::PipelineTarget,
) {
    let mut records = by_topic(source, &capture.tables, progress);
    for (topic, entry) in records.iter_mut().filter(|(_, entry)| entry.names.is_empty()) {
        let name = topic.split_once('.').unwrap_or_default().1.to_owned();
        entry.names.push(name.clone());
        // Add a table for the topic only if the source's list is incomplete. If it is complete, the topic belongs to a
        // dropped or removed table.
        if !capture.has_all_tables {
            capture.tables.push(v1::CapturedTable {
                name,
                loaded_at: capture.loaded_at,
                ..v1::CapturedTable::default()
            });
        }
    }

    // No table is live before the whole snapshot has been read.
    let snapshot = capture.snapshot.zip(progress.snapshot_start);
    let remaining_ms =
        snapshot.and_then(|(now, start)| start.remaining_ms(now.rows_done, now.estimated_rows));
    target.activity = activity(&capture, progress);
    let tables = capture.tables.into_iter();
    target.tables = tables.map(|one| table(one, progress, remaining_ms)).collect();
    target.tables.sort_by(|one, other| one.name.cmp(&other.name));

    target.topics = Some(v1::TopicProgress {
        committed_age_ms: progress
            .confirmed
            .as_ref()
            .map(|sample| millis(sample.at.elapsed())),
        tables: records.into_values().collect(),
        error: progress.error.clone(),
    });
}

fn table(table: v1::CapturedTable, progress: &Progress, remaining_ms: Option<u64>) -> v1::CopyTable {
    let (state, load) = match table.loaded_at {
        _ if table.withheld.is_some() => ("PARKED", "NONE"),
        position if progress.has_committed(position) => ("LIVE", "NONE"),
        None if table.rows == 0 => ("LOADING", "WANTED"),
        Some(_) | None => ("LOADING", "RECEIVING"),
    };
    let fix = "once the cause is gone, the table reloads automatically";
    v1::CopyTable {
        name: table.name,
        state: state.to_owned(),
        load: load.to_owned(),
        loaded_rows: table.rows,
        remaining_ms: remaining_ms.filter(|_| load == "RECEIVING"),
        fix: table.withheld.as_ref().map(|_| fix.to_owned()),
        reason: table.withheld,
        ..v1::CopyTable::default()
    }
}

fn activity(capture: &v1::CaptureStatus, progress: &Progress) -> Option<String> {
    if progress.error.is_some() || progress.has_committed(capture.loaded_at) {
        return progress.error.clone();
    }
    Some(match capture.snapshot {
        Some(snapshot) if snapshot.tables == 0 => "checking the source's tables".to_owned(),
        Some(snapshot) => {
            let done = snapshot.tables_done;
            let all = snapshot.tables;
            let rows = snapshot.rows_done;
            let estimate = (snapshot.estimated_rows > rows).then(|| format!("/~{}", snapshot.estimated_rows));
            format!(
                "reading the source: {done}/{all} tables, {rows}{} rows",
                estimate.unwrap_or_default()
            )
        }
        None if capture.loaded_at.is_none() => "reading the source".to_owned(),
        None => {
            let [done, all] =
                [&progress.committed, &progress.ends].map(|offsets| offsets.values().sum::<i64>());
            format!("writing the target: {done}/{all} records")
        }
    })
}

fn by_topic(
    source: &ConnectorConfig,
    tables: &[v1::CapturedTable],
    progress: &Progress,
) -> BTreeMap<String, v1::TableRecords> {
    let mut records: BTreeMap<String, v1::TableRecords> = BTreeMap::new();
    for (((topic, _), end), committed) in progress.ends.iter().zip(progress.committed.values()) {
        let entry = records.entry(topic.clone()).or_default();
        entry.read += end.unsigned_abs();
        entry.committed += committed.unsigned_abs();
    }

    let value = |key| source.get(key).unwrap_or_default().trim();
    let prefix = value("topic.prefix");
    let is_unique = value(topics::UNIQUE).eq_ignore_ascii_case("true");
    let namespaces: Vec<_> = value(topics::NAMESPACES).split(',').map(str::trim).collect();
    for v1::CapturedTable { name, .. } in tables {
        // Try splitting the name at every dot, because both of its parts can contain dots.
        let splits = name
            .match_indices('.')
            .filter_map(|(at, _)| Some([name.get(..at)?, name.get(at + 1..)?]));
        let unique = splits
            .filter(|_| is_unique)
            .map(|parts| topics::unique_name(prefix, parts, &namespaces));
        let topic = unique.min_by_key(|topic| !records.contains_key(topic));
        let topic = topic.unwrap_or_else(|| topics::sanitize(&format!("{prefix}.{name}")));
        records.entry(topic).or_default().names.push(name.clone());
    }
    records
}
