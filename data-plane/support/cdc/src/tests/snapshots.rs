//! Tests the order, the markers and the progress of initial snapshots.

use std::ops::RangeInclusive;

use async_trait::async_trait;
use futures::FutureExt;
use proptest::prelude::*;
use serde_json::json;
use tokio::time::Instant;
use towpath_connect::{ConnectRecord, OffsetMap, Result, Topic, Value};
use towpath_connector_kit::Values;

use super::{Class, batch, config, id, offset, settings};
use crate::snapshot::{
    PartReader, Parts, Progress, Range, Readers, Received, RowSink, TablePlan, select_tables,
};
use crate::{Batch, Marker, QueryTimeout, Release};

/// The ids that a connection has yet to deliver.
type Connection = RangeInclusive<u32>;

/// Tables with the ids from 1 to their size.
struct Database {
    sizes: Vec<u32>,
    /// The ids of the rows that cannot be converted, in every table.
    skipped: Vec<u32>,
    batch: Batch,
    rows: Vec<(usize, u32)>,
    markers: Vec<Marker>,
}

impl RowSink<u32> for Database {
    fn emit(&mut self, table: usize, row: &u32, marker: Marker) -> Result<()> {
        if self.is_skipped(row) {
            return Ok(());
        }
        let record = ConnectRecord::of_value(Topic::from("t".to_owned()), None, Value::Null);
        self.batch.push(record);
        self.rows.push((table, *row));
        self.markers.push(marker);
        Ok(())
    }

    fn is_skipped(&self, row: &u32) -> bool {
        self.skipped.contains(row)
    }
}

#[async_trait]
impl PartReader<Connection, u32> for Database {
    fn batch(&self) -> &Batch {
        &self.batch
    }

    async fn begin(&mut self, connection: &mut Connection, table: usize, range: &Range) -> Result<()> {
        let bound =
            |key: &Option<Vec<String>>, open: u32| key.as_ref().map_or(open, |key| key[0].parse().unwrap());
        *connection = (bound(&range.after, 0) + 1)..=bound(&range.through, self.sizes[table]);
        Ok(())
    }

    fn next_row(&mut self, connection: &mut Connection, _table: usize) -> Result<Received<u32>> {
        Ok(connection.next().map_or(Received::End, Received::Row))
    }

    async fn fill(_connection: &mut Connection) -> Result<()> {
        Ok(())
    }

    async fn end(_connection: &mut Connection) -> Result<()> {
        Ok(())
    }
}

/// Reads tables that are split in halves over two connections, and restarts from the offset after every third batch.
fn snapshot(sizes: &[u32], skipped: &[u32], batch_size: usize) -> Database {
    let timeout = QueryTimeout::read(&Values::parse(Class, &config("")).unwrap(), &"server");
    let mut database = Database {
        sizes: sizes.to_vec(),
        skipped: skipped.to_vec(),
        batch: batch(batch_size),
        rows: Vec::new(),
        markers: Vec::new(),
    };

    let mut progress = Progress::default();
    for _ in 0..100 {
        let plans = (0..).zip(sizes).map(|(id, size)| TablePlan {
            id,
            name: "t".into(),
            key: Some("id".to_owned()),
            ranges: match progress.ranges_left(id, "id") {
                Some(left) => left.to_vec(),
                None if progress.is_done(id) => Vec::new(),
                None => Range::between(vec![vec![(size / 2).to_string()]]),
            },
        });
        let parts = Parts::new(plans.collect(), &progress);
        let mut readers = Readers::new(parts, vec![0..=0, 0..=0], &timeout);

        for _ in 0..3 {
            database.batch = batch(batch_size);
            let is_complete = readers.read(&mut database, Instant::now()).now_or_never();
            if is_complete.unwrap().unwrap() {
                return database;
            }
        }

        let mut stored = OffsetMap::new();
        let reached = readers.parts.progress(&|_, row| Some(vec![row.to_string()]));
        reached.store(Release::DEFAULT, &[], &mut stored);
        progress = Progress::from_offset(&stored).unwrap();
    }
    panic!("the snapshot makes no progress");
}

proptest! {
    #[test]
    fn restarted_snapshot_emits_each_row_once(
        sizes in prop::collection::vec(0..12_u32, 1..5),
        skipped in prop::collection::vec(1..12_u32, 0..6),
        batch_size in 1..5_usize,
    ) {
        let Database { mut rows, markers, .. } = snapshot(&sizes, &skipped, batch_size);
        let last = markers.iter().position(|marker| *marker == Marker::Last);
        prop_assert_eq!(last, rows.len().checked_sub(1));
        rows.sort_unstable();
        let all = sizes.iter().enumerate().flat_map(|(table, size)| (1..=*size).map(move |id| (table, id)));
        prop_assert_eq!(rows, all.filter(|(_, id)| !skipped.contains(id)).collect::<Vec<_>>());
    }
}

#[test]
fn snapshot_markers_flag_the_table_and_snapshot_boundaries() {
    use Marker::{First, FirstInTable, Last, LastInTable, Snapshot};
    let expected = [First, Snapshot, LastInTable, FirstInTable, Last];
    assert_eq!(snapshot(&[3, 0, 2, 0], &[], 100).markers, expected);
}

#[test]
fn snapshot_mode_and_offset_decide_whether_rows_are_read() {
    let streamed = offset(&json!({"lsn": 1}));
    let unfinished = offset(&json!({"snapshot": true}));
    for (mode, expected) in [
        ("initial", [true, false, true]),
        ("initial_only", [true, false, true]),
        ("when_needed", [true, false, true]),
        ("always", [true; 3]),
        ("no_data", [false; 3]),
        ("never", [false; 3]),
    ] {
        let parsed = settings(&format!("snapshot.mode={mode}")).snapshot.mode;
        let offsets = [None, Some(&streamed), Some(&unfinished)];
        let reads = offsets.map(|stored| Progress::at_start(parsed.when, stored).is_some());
        assert_eq!(reads, expected, "{mode}");
        assert_eq!(parsed.streams, mode != "initial_only");
        assert_eq!(parsed.recovers, mode == "when_needed");
    }
}

#[test]
fn unfinished_initial_snapshot_is_detected_in_a_debezium_offset() {
    for (stored, is_unfinished) in [
        (json!({"snapshot": "INITIAL", "snapshot_completed": false}), true),
        (json!({"snapshot": "INITIAL", "snapshot_completed": true}), false),
        (json!({"snapshot": true, "last_snapshot_record": true}), false),
        (json!({"snapshot": "BLOCKING"}), false),
    ] {
        let progress = Progress::from_offset(&offset(&stored));
        assert_eq!(progress.is_some(), is_unfinished, "{stored}");
    }
}

#[test]
fn snapshot_progress_round_trips_through_the_offset() {
    let text = r#"{"done":[1],"left":{"2":{"key":"id","ranges":[{"after":["5"],"through":null}]}}}"#;
    for (release, mark) in [
        (Release::new(2, 7), json!(true)),
        (Release::DEFAULT, json!("INITIAL")),
    ] {
        let stored = json!({"snapshot": mark, "towpath_snapshot_progress": text});
        let progress = Progress::from_offset(&offset(&stored)).unwrap();
        let mut written = OffsetMap::new();
        assert_eq!(progress.ranges_left(2, "another key"), None);
        progress.store(release, &[], &mut written);
        assert_eq!(json!(written), stored);
    }
}

#[test]
fn settings_select_and_order_the_tables() {
    for (entries, expected) in [
        ("table.include.list=s.c,s.*", "cab"),
        ("snapshot.tables.order.by.row.count=ascending", "bac"),
        ("snapshot.tables.order.by.row.count=descending", "cab"),
        ("snapshot.include.collection.list=s.[bc]", "bc"),
        ("signal.data.collection=s.b", "ac"),
    ] {
        let mut tables = vec![(id("s.a"), 2), (id("s.b"), 1), (id("s.c"), 3)];
        select_tables(&mut tables, &settings(entries), |(id, rows)| (id, *rows));
        let names: String = tables.into_iter().map(|(id, _)| id.name).collect();
        assert_eq!(names, expected, "{entries}");
    }
}
