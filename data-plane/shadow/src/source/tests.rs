//! Runs two streams of records through the matcher and the comparison, on a simulated clock.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value as Json, json};

use super::comparison::Comparison;
use super::debezium::{Debezium, Exemption};
use super::documents::{Document, Part};
use super::matching::{Matcher, Outcome, Side};
use crate::defaults::SaferDefaults;

const LAG_TIMEOUT: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(200);
/// The time between two records of the source.
const PERIOD: Duration = Duration::from_millis(100);
const RECORDS: usize = 3_000;
/// The number of records that only the early runtime has.
const EARLY: usize = 100;
/// The index of the record that tests change.
const PLANTED: usize = 1_000;

#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Change events with a log position.
    Events,
    /// Rows with a key, of which some have the same value.
    Rows,
    /// Lines without a key, of which a third are equal.
    Lines,
}

const SHAPES: [Shape; 3] = [Shape::Events, Shape::Rows, Shape::Lines];

fn part(json: &Json) -> Part {
    if json.is_null() {
        return Part::default();
    }
    Part::from_json(&Bytes::from(json.to_string())).unwrap()
}

fn schema(total: &str) -> Json {
    json!({"type": "struct", "fields": [{"field": "total", "type": total, "optional": false}]})
}

fn record(shape: Shape, index: usize) -> Document {
    let is_repeated = index.is_multiple_of(3);
    let (key, value) = match shape {
        Shape::Events => (
            json!(index % 7),
            json!({"op": "u", "source": {"lsn": index}, "total": index % 2, "note": "a"}),
        ),
        Shape::Rows => (
            json!(index % 7),
            json!({"total": if is_repeated { 0 } else { index }, "note": "a"}),
        ),
        Shape::Lines => (
            Json::Null,
            json!(if is_repeated {
                "OK".to_owned()
            } else {
                format!("line {index}")
            }),
        ),
    };
    Document {
        partition: Some(0),
        headers: vec![("id".into(), Some("7".into()))],
        ..Document::new(
            "orders".into(),
            part(&key),
            part(&json!({"schema": schema("int32"), "payload": value})),
        )
    }
}

/// Returns the document with another payload or schema.
fn edited(document: &Document, edit: impl FnOnce(&mut Json)) -> Document {
    let mut envelope: Json = serde_json::from_slice(document.value.bytes.as_ref().unwrap()).unwrap();
    edit(&mut envelope);
    Document {
        partition: document.partition,
        headers: document.headers.clone(),
        ..Document::new(document.topic.clone(), document.key.clone(), part(&envelope))
    }
}

struct Scenario {
    early: Side,
    /// The records of each runtime, each with the time at which it is sent.
    streams: [Vec<(Duration, Document)>; 2],
    duration: Duration,
}

impl Scenario {
    /// Each runtime sends the records with its own lag.
    fn new(shape: Shape, early: Side, lags: [Duration; 2]) -> Self {
        let stream = |side: Side| {
            let first = if side == early { 0 } else { EARLY };
            let at = |index: usize| {
                lags[side as usize] + PERIOD * u32::try_from(index.saturating_sub(EARLY)).unwrap()
            };
            // The early records come at once, or while Kafka Connect lags.
            let at = |index: usize| {
                at(index).min(if index < EARLY {
                    lags[side as usize] * u32::try_from(index).unwrap() / 100
                } else {
                    Duration::MAX
                })
            };
            (first..RECORDS)
                .map(|index| (at(index), record(shape, index)))
                .collect()
        };
        Self {
            early,
            streams: [stream(Side::Connect), stream(Side::Towpath)],
            duration: Duration::from_secs(150),
        }
    }

    fn usual(shape: Shape) -> Self {
        let early = if matches!(shape, Shape::Lines) {
            Side::Towpath
        } else {
            Side::Connect
        };
        Self::new(shape, early, [Duration::from_secs(2), Duration::ZERO])
    }

    /// Returns the shadow's stream, and the place of the record [`PLANTED`] in it.
    fn shadow(&mut self) -> (&mut Vec<(Duration, Document)>, usize) {
        let skipped = if self.early == Side::Towpath { 0 } else { EARLY };
        (&mut self.streams[Side::Towpath as usize], PLANTED - skipped)
    }

    fn edit(mut self, edit: impl FnOnce(&mut Document)) -> Self {
        let (stream, index) = self.shadow();
        edit(&mut stream[index].1);
        self
    }

    /// Returns the number of pairs, and each field that differs with its count.
    fn run(self) -> (u64, Vec<(String, u64)>) {
        let mut matcher = Matcher::new(self.early, self.duration, LAG_TIMEOUT);
        let mut comparison = Comparison::new(&[]);
        let mut streams = self.streams.map(|stream| stream.into_iter().peekable());
        let mut now = Duration::ZERO;
        while !matcher.is_finished(now) {
            matcher.note_tasks(true, now);
            for side in [Side::Towpath, Side::Connect] {
                while matcher.has_room(side)
                    && let Some((_, document)) = streams[side as usize].next_if(|(at, _)| *at <= now)
                {
                    matcher.add(side, document, now);
                }
            }
            matcher.expire(now);
            for outcome in matcher.take_outcomes() {
                comparison.add(outcome, |document| document.partition);
            }
            now += TICK;
            assert!(now < Duration::from_secs(3_600), "the shadow does not end");
        }

        let groups = comparison.differences.to_wire(&SaferDefaults::default());
        (
            comparison.pairs,
            groups
                .into_iter()
                .map(|group| (group.field, group.count))
                .collect(),
        )
    }

    fn fields(self) -> Vec<(String, u64)> {
        self.run().1
    }
}

fn once(field: &str) -> Vec<(String, u64)> {
    vec![(field.to_owned(), 1)]
}

#[test]
fn equal_streams_are_the_same_whichever_runtime_starts_or_runs_ahead() {
    let first =
        std::env::var_os("TOWPATH_SHADOW_SEED").map_or(0, |seed| seed.to_str().unwrap().parse().unwrap());
    for seed in first..first + 30 {
        let mut random = StdRng::seed_from_u64(seed);
        let shape = SHAPES[random.random_range(0..3)];
        let early = if random.random() {
            Side::Connect
        } else {
            Side::Towpath
        };
        let lags = [(); 2].map(|()| Duration::from_millis(random.random_range(0..20_000)));

        let (pairs, fields) = Scenario::new(shape, early, lags).run();

        assert_eq!(
            fields,
            [],
            "seed {seed}: {shape:?}, {early:?} is early, lags {lags:?}"
        );
        assert!(pairs >= 1_300, "seed {seed}: {pairs}");
    }
}

#[test]
fn runtime_that_works_through_a_burst_is_awaited_beyond_the_lag_timeout() {
    let mut scenario = Scenario::usual(Shape::Rows);
    // The shadow sends all records at once, and Kafka Connect needs five minutes.
    for (at, _) in &mut scenario.streams[Side::Towpath as usize] {
        *at = Duration::ZERO;
    }

    assert_eq!(scenario.run(), ((RECORDS - EARLY) as u64, Vec::new()));
}

#[test]
fn missing_and_extra_records_are_found_among_records_in_flight() {
    for shape in SHAPES {
        let mut scenario = Scenario::usual(shape);
        let (stream, index) = scenario.shadow();
        stream.remove(index);
        assert_eq!(scenario.fields(), once("missing"), "{shape:?}");

        let mut scenario = Scenario::usual(shape);
        let (stream, index) = scenario.shadow();
        stream.insert(index, (stream[index].0, record(shape, 100_001)));
        assert_eq!(scenario.fields(), once("extra"), "{shape:?}");
    }
}

#[test]
fn missing_record_is_found_in_the_first_burst_of_a_quiet_source() {
    let burst = |skipped| {
        (1..100)
            .filter(move |index| *index != skipped)
            .map(|index| (TICK, record(Shape::Events, index)))
    };
    let scenario = Scenario {
        early: Side::Connect,
        streams: [burst(0).collect(), burst(50).collect()],
        duration: Duration::from_secs(5),
    };

    assert_eq!(scenario.run(), (98, once("missing")));
}

#[test]
fn shadow_that_sends_nothing_differs() {
    let mut scenario = Scenario::usual(Shape::Events);
    scenario.shadow().0.clear();

    let (pairs, fields) = scenario.run();

    assert_eq!((pairs, &*fields[0].0, fields.len()), (0, "missing", 1));
}

#[test]
fn changed_order_counts_only_within_a_key() {
    for (distance, expected) in [(7, once("order")), (1, Vec::new())] {
        for shape in [Shape::Events, Shape::Rows] {
            let mut scenario = Scenario::usual(shape);
            let (stream, index) = scenario.shadow();
            let [(_, one), (_, other)] = stream.get_disjoint_mut([index, index + distance]).unwrap();
            std::mem::swap(one, other);

            assert_eq!(scenario.fields(), expected, "{shape:?}");
        }
    }
}

#[test]
fn each_part_of_a_record_is_compared() {
    type Edit = fn(&mut Document);
    let edits: [(&str, Edit); 9] = [
        ("value.note", |record| {
            *record = edited(record, |json| json["payload"]["note"] = json!("b"));
        }),
        ("value.added", |record| {
            *record = edited(record, |json| json["payload"]["added"] = json!(1));
        }),
        ("value_schema.total", |record| {
            *record = edited(record, |json| json["schema"] = schema("int64"));
        }),
        ("value_bytes", |record| record.value.bytes = Some("other".into())),
        ("key", |record| record.key = part(&json!("other"))),
        ("header.id", |record| record.headers[0].1 = None),
        ("header.trace", |record| {
            record.headers.push(("trace".into(), None));
        }),
        ("partition", |record| record.partition = Some(1)),
        ("topic", |record| record.topic = "other".into()),
    ];
    for shape in [Shape::Events, Shape::Rows] {
        for (field, edit) in edits {
            assert_eq!(
                Scenario::usual(shape).edit(edit).fields(),
                once(field),
                "{shape:?}"
            );
        }
    }
}

#[test]
fn surplus_digits_of_java_17_are_no_difference_except_in_keys() {
    let fields = |connect: &str, towpath: &str, is_key: bool| {
        let [connect, towpath] = [connect, towpath].map(|number| {
            let mut parts = [
                Part::default(),
                Part::from_json(&number.to_owned().into()).unwrap(),
            ];
            parts.rotate_left(usize::from(is_key));
            let [key, value] = parts;
            Document::new("orders".into(), key, value)
        });
        let mut comparison = Comparison::new(&[]);
        let pair = Outcome::Pair {
            connect,
            towpath,
            swapped_with: None,
        };
        comparison.add(pair, |_| None);
        comparison.differences.to_wire(&SaferDefaults::default()).len()
    };

    for (connect, towpath, in_value) in [
        ("3.3333333333333331E17", "3.333333333333333E17", 0),
        ("1.9999999999999998E23", "2.0E23", 0),
        ("3.33333344E8", "3.3333334E8", 0),
        ("1.23456789E8", "1.23456791E8", 1),
        ("3.3333333333333331E17", "3.3333334E17", 1),
        ("9007199254740993", "9007199254740992", 1),
        ("0.10000000000000001", "0.1", 1),
        ("1.00000000000000000001E-7", "1.0E-7", 1),
    ] {
        assert_eq!(fields(connect, towpath, false), in_value, "{connect}");
        assert_eq!(fields(connect, towpath, true), 1, "{connect}");
    }
}

#[test]
fn field_that_differs_in_every_row_is_the_only_difference() {
    let mut scenario = Scenario::usual(Shape::Rows);
    for (_, record) in scenario.shadow().0 {
        *record = edited(record, |json| json["payload"]["note"] = Json::Null);
    }

    let (pairs, fields) = scenario.run();

    assert_eq!(fields, [("value.note".to_owned(), pairs)]);
    assert!(pairs >= 1_499, "{pairs}");
}

#[test]
fn waiting_records_use_level_memory_when_every_record_differs() {
    let padding = "x".repeat(100_000);
    let mut matcher = Matcher::new(Side::Connect, Duration::from_secs(3_600), LAG_TIMEOUT);
    let mut sent = [0_u32; 2];
    let mut decided = 0;

    for tick in 0..150 {
        let now = TICK * tick;
        matcher.note_tasks(true, now);
        for side in [Side::Connect, Side::Towpath] {
            for _ in 0..5 {
                if matcher.has_room(side) {
                    let key = json!(sent[side as usize]);
                    let value = json!({"side": side as usize, "padding": padding});
                    matcher.add(
                        side,
                        Document::new("orders".into(), part(&key), part(&value)),
                        now,
                    );
                    sent[side as usize] += 1;
                }
            }
        }
        matcher.expire(now);
        decided += matcher.take_outcomes().len();
    }

    // Each runtime has room for about 75 of these records, and half of the lag timeout has passed.
    assert!(sent.iter().all(|sent| *sent > 500), "{sent:?}");
    assert!(decided > 400, "{decided}");
}

fn debezium(settings: &[(&str, &str)]) -> Debezium {
    let config = [("topic.prefix", "shop")]
        .into_iter()
        .chain(settings.iter().copied());
    Debezium::from_config("io.debezium.connector.mysql.MySqlConnector", &config.collect()).unwrap()
}

#[test]
fn processing_times_are_removed_but_columns_of_that_name_are_not() {
    for (mut value, expected) in [
        (
            json!({"op": "c", "ts_ms": 1, "after": {"ts_ms": 2}, "source": {"ts_ms": 3, "sequence": "[]"}}),
            json!({"op": "c", "after": {"ts_ms": 2}, "source": {"ts_ms": 3}}),
        ),
        (
            json!({"op": "c", "ts_ns": 1, "source_ts_ms": 3}),
            json!({"op": "c", "source_ts_ms": 3}),
        ),
        (
            json!({"op": "sale", "ts_ms": 1}),
            json!({"op": "sale", "ts_ms": 1}),
        ),
        (
            json!({"__ts_ms": 1, "cdc_ts_ms": 2, "__source_ts_ms": 3}),
            json!({"__source_ts_ms": 3}),
        ),
        (
            json!({"specversion": "1.0", "iodebeziumconnector": "postgresql", "iodebeziumsequence": "[]", "id": "lsn:7;sequence:[]"}),
            json!({"specversion": "1.0", "iodebeziumconnector": "postgresql", "id": "lsn:7"}),
        ),
    ] {
        debezium(&[("transforms.unwrap.add.fields.prefix", "cdc_")]).remove_volatile(&mut value);
        assert_eq!(value, expected);
    }
}

#[test]
fn records_that_a_shadow_does_not_send_are_exempt() {
    let event = |name, snapshot| json!({"op": "c", "source": {"name": name, "snapshot": snapshot}});
    for (key, value, expected) in [
        (json!(1), event("shop", "false"), None),
        (json!(1), event("shop", "incremental"), Some(Exemption::Snapshot)),
        (
            json!(1),
            event("billing", "false"),
            Some(Exemption::OtherConnector),
        ),
        (json!(1), json!({"id": 1, "__op": "r"}), Some(Exemption::Snapshot)),
        (
            json!(1),
            json!({"iodebeziumsnapshot": "true"}),
            Some(Exemption::Snapshot),
        ),
        (json!(1), json!({"iodebeziumsnapshot": "false"}), None),
        (
            json!({"serverName": "shop"}),
            json!({"ts_ms": 1}),
            Some(Exemption::Housekeeping),
        ),
    ] {
        assert_eq!(
            debezium(&[]).exemption("orders", &key, &value, &[]),
            expected,
            "{value}"
        );
    }
}
