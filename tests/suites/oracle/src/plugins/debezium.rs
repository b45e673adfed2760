//! Compares the native versions of Debezium's transforms and of BinaryDataConverter with the JARs, on synthetic events.

use std::collections::BTreeMap;

use base64::Engine as _;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::areas::{self, Summary, table};
use crate::records::{Case, CaseOutcome, Mismatch, Runner, Way, differences};
use crate::{Outcome, say};

/// The partitions of a topic that PartitionRouting writes to.
const PARTITIONS: &str = "7";
const ZONED_TIMESTAMP: &str = "io.debezium.time.ZonedTimestamp";

/// A line of `debezium-stages.jsonl`.
#[derive(Debug, Deserialize)]
struct Row {
    /// The transform's class, without `io.debezium.`. If it is absent, `config` holds connector keys.
    class: Option<String>,
    config: BTreeMap<String, String>,
    events: Events,
    /// Whether both systems must reject the configuration or all records. Their messages differ.
    #[serde(default)]
    fails: bool,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Events {
    Temporal,
    Typed,
    Headers,
    Messages,
    Payloads,
    Heartbeat,
}

pub(super) async fn compare(runner: &mut Runner<'_>, summary: &mut Summary) -> Outcome<()> {
    let rows: Vec<Row> = table(include_str!("../../cases/debezium-stages.jsonl"))?;
    let cases: Vec<Case> = rows.iter().map(Row::to_case).collect();
    let outcomes = runner.run(&cases).await?;
    for ((row, case), outcomes) in rows.iter().zip(cases).zip(outcomes) {
        summary.cases += case.records.len();
        let is_expected = |outcome: &CaseOutcome| {
            let has_error =
                outcome.refused.is_some() || outcome.failed.is_some() || !outcome.errors.is_empty();
            has_error == row.fails && outcome.written.is_empty() == row.fails
        };
        if !outcomes.iter().all(is_expected) {
            summary.mismatches += 1;
            say(&format!("{row:?}"));
            for outcome in &outcomes {
                say(&format!(
                    "  {:?} {:?} {:?}",
                    outcome.refused, outcome.failed, outcome.errors
                ));
            }
            continue;
        }

        let differences = differences(&case, &outcomes);
        if !row.fails && !differences.is_empty() {
            summary.mismatches += 1;
            areas::show(&[Mismatch { case, differences }])?;
        }
    }
    Ok(())
}

impl Row {
    fn to_case(&self) -> Case {
        let mut config = BTreeMap::new();
        let mut set = |key: &str, value: &str| config.insert(key.to_owned(), value.to_owned());
        set("java.host", "none");
        set("value.converter", "org.apache.kafka.connect.json.JsonConverter");
        set("value.converter.replace.null.with.default", "false");
        let mut prefix = "";
        if let Some(class) = &self.class {
            set("transforms", "t");
            set("transforms.t.type", &format!("io.debezium.{class}"));
            prefix = "transforms.t.";
        }

        if self
            .class
            .as_ref()
            .is_some_and(|class| class.ends_with("PartitionRouting"))
        {
            // The records are compared in the order of their partitions, and also hold their partition in a field.
            set("transforms", "t,show");
            set("transforms.t.partition.topic.num", PARTITIONS);
            set(
                "transforms.show.type",
                "org.apache.kafka.connect.transforms.InsertField$Value",
            );
            set("transforms.show.partition.field", "partition");
            set("topic.creation.default.partitions", PARTITIONS);
            set("topic.creation.default.replication.factor", "1");
        }
        for (key, value) in &self.config {
            set(&format!("{prefix}{key}"), value);
        }

        let mut records = match self.events {
            Events::Temporal => temporal_events(),
            Events::Typed => typed_events(),
            Events::Headers => header_events(),
            Events::Messages => messages(),
            Events::Payloads => payloads(),
            Events::Heartbeat => vec![heartbeat()],
        };
        if matches!(self.events, Events::Temporal | Events::Typed | Events::Headers) {
            let schema_change = json!({"type": "struct", "name": "io.debezium.connector.mysql.SchemaChangeValue",
                "fields": [["ddl", "string?"]]});
            records.push(record(&schema_change, &json!({"ddl": "DROP TABLE a"})));
            records.extend([heartbeat(), record(&Json::Null, &Json::Null)]);
        }

        Case {
            way: Way::Source,
            note: String::new(),
            config,
            records,
        }
    }
}

fn record(schema: &Json, value: &Json) -> Json {
    json!({"topic": "orders", "key": "k", "keySchema": "string", "timestamp": 1_566_570_894_346_i64,
        "valueSchema": schema, "value": value})
}

fn heartbeat() -> Json {
    let schema = json!({"type": "struct", "name": "io.debezium.connector.common.Heartbeat",
        "fields": [["ts_ms", "int64"]]});
    record(&schema, &json!({"ts_ms": 1}))
}

fn logical(kind: &str, name: &str) -> Json {
    json!({"type": kind, "name": name, "version": 1, "optional": true})
}

fn event(columns: &Json, table: &str, op: &str, before: &Json, after: &Json) -> Json {
    let row = json!({"type": "struct", "name": "shop.orders.Value", "optional": true, "fields": columns});
    let source = json!({"type": "struct", "name": "shop.Source", "fields": [
        ["table", "string?"], ["ts_ms", "int64"], ["ts_us", "int64?"], ["ts_ns", "int64?"]]});
    let schema = json!({"type": "struct", "name": "shop.orders.Envelope", "version": 2, "fields": [
        ["before", row], ["after", row], ["source", source], ["op", "string"], ["ts_ms", "int64?"]]});
    let millis = 1_711_846_800_001_i64;
    let source =
        json!({"table": table, "ts_ms": millis, "ts_us": millis * 1000, "ts_ns": millis * 1_000_000});
    let value = json!({"before": before, "after": after, "source": source, "op": op, "ts_ms": millis});
    record(&schema, &value)
}

/// An insert of the first row, an update to each later one, a delete, and a truncation.
fn history(columns: &Json, rows: &[Json]) -> Vec<Json> {
    let none = &Json::Null;
    let mut events = vec![event(columns, "orders", "c", none, &rows[0])];
    let updates = rows.windows(2);
    events.extend(updates.map(|pair| event(columns, "orders", "u", &pair[0], &pair[1])));
    events.push(event(columns, "items", "d", &rows[0], none));
    events.push(event(columns, "orders", "t", none, none));
    events
}

/// Every temporal type, around the DST changes of Berlin and New York, and in distant years.
fn temporal_events() -> Vec<Json> {
    let mut with_default = logical("string", ZONED_TIMESTAMP);
    with_default["default"] = "2020-01-01T00:00:00Z".into();
    let columns = json!([
        ["zoned", logical("string", ZONED_TIMESTAMP)],
        ["unset", with_default],
        ["time", logical("string", "io.debezium.time.ZonedTime")],
        ["millis", logical("int64", "io.debezium.time.Timestamp")],
        ["micros", logical("int64", "io.debezium.time.MicroTimestamp")],
        ["nanos", logical("int64", "io.debezium.time.NanoTimestamp")],
        [
            "connect",
            logical("int64", "org.apache.kafka.connect.data.Timestamp")
        ],
        ["date", logical("int32", "io.debezium.time.Date")],
        ["clock", logical("int64", "io.debezium.time.MicroTime")],
        ["ts_ms", "int64?"],
    ]);

    let rows = [
        ("2024-01-15T10:00:00.120000Z", "23:30:00.500Z", 1_705_312_800_i64),
        ("2024-03-31T01:59:59Z", "00:00Z", 1_711_850_399),
        ("2024-03-31T02:30:00Z", "10:15:30+05:30", 1_711_852_200),
        (
            "2024-03-31T03:00:00-08:00",
            "10:15:30.000000001-11:00",
            1_711_854_000,
        ),
        ("2024-10-27T02:30:00Z", "12:00:00Z", 1_729_996_200),
        ("2024-10-27T03:00+01:00", "12:00:00Z", 1_729_998_000),
        ("2024-03-10T02:30:00Z", "12:00:00Z", 1_710_037_800),
        ("2024-11-03T01:30:00.123456789Z", "12:00:00Z", 1_730_597_400),
        ("1969-12-31T23:59:59.999Z", "12:00:00Z", -1),
        ("-0044-03-15T12:00:00Z", "12:00:00Z", -4_000_000_000),
        ("9999-12-31T23:59:59Z", "12:00:00Z", 7_273_800_000),
    ];
    let rows = rows.map(|(zoned, time, seconds)| {
        json!({"zoned": zoned, "time": time, "millis": seconds * 1000 + 1, "micros": seconds * 1_000_000 + 2,
            "nanos": seconds * 1_000_000_000 + 3, "connect": {"$date": seconds * 1000 + 4}, "date": 5, "clock": 6,
            "ts_ms": 7})
    });
    history(&columns, &[&rows[..], &[json!({})]].concat())
}

/// Rows that have one value each, of every type whose hash is stable in Java.
fn typed_events() -> Vec<Json> {
    let mut decimal = logical("bytes", "org.apache.kafka.connect.data.Decimal");
    decimal["parameters"] = json!({"scale": "2"});
    let columns = json!([
        ["a", "int8?"], ["b", "int16?"], ["c", "int32?"], ["d", "int64?"], ["e", "float32?"], ["f", "float64?"],
        ["g", "boolean?"], ["h", "string?"], ["i", decimal],
        ["j", logical("int64", "org.apache.kafka.connect.data.Timestamp")],
        ["k", {"type": "array", "optional": true, "values": "string?"}],
        ["l", {"type": "map", "optional": true, "keys": "string", "values": "int32?"}],
        ["m", {"type": "struct", "optional": true, "fields": [["n", "int32?"]]}],
        ["bits", logical("bytes", "io.debezium.data.Bits")],
        ["unset", {"type": "string", "optional": true, "default": "none"}],
    ]);

    let rows = json!([
        {"c": 12}, {"a": -128}, {"b": -300}, {"c": i32::MAX}, {"c": i32::MIN}, {"c": -1}, {"d": -5_000_000_000_i64},
        {"d": i64::MAX}, {"e": 1.5}, {"e": {"$float32": "NaN"}}, {"f": {"$float64": "NaN"}}, {"f": {"$float64": "NaN"}},
        {"f": 0.0}, {"f": {"$float64": "-0.0"}}, {"f": 2.7}, {"g": true}, {"g": false}, {"h": ""}, {"h": "é"},
        {"h": "exactly 16 bytes"}, {"h": "Zürich, 東京 and 😀 are longer than two blocks: ü😀ü😀"},
        {"i": {"$decimal": "0.00"}}, {"i": {"$decimal": "-12.50"}}, {"i": {"$decimal": "98765432101.23"}},
        {"i": {"$decimal": "-123456789012345678901234567890.12"}}, {"j": {"$date": 1_711_846_800_001_i64}},
        {"k": []}, {"k": ["x", null]}, {"k": ["x", null]}, {"l": {"x": 1}}, {"l": {"x": null}}, {"m": {"n": 4}},
        {"m": {"n": 4}}, {"bits": {"$bytes": "Af4D"}}, {"bits": {"$bytes": "Af4D"}}, {"unset": "none"},
        {"c": i32::MAX, "d": 9, "h": "sum"}, {},
    ]);
    history(&columns, rows.as_array().map_or(&[], Vec::as_slice))
}

/// Updates with and without headers. The JAR cannot add a field to a null row.
fn header_events() -> Vec<Json> {
    let columns = json!([["id", "int32"], ["note", "string?"],
        ["address", {"type": "struct", "optional": true, "fields": [["city", "string?"]]}]]);
    let row = json!({"id": 1, "address": {"city": "Oslo"}});
    let list = json!({"type": "array", "optional": true, "name": "list", "values": "string?"});
    let headers = [
        json!([
            ["b", "int64", 2],
            ["other", "string", "x"],
            ["a", "string?", "one"],
            ["list", list, ["id"]]
        ]),
        json!([
            ["b", "int64", 2],
            ["a", "string?", null],
            ["b", "int64", 3],
            ["list", list, []]
        ]),
        json!([["other", "string", "x"]]),
    ];

    let with_headers = |headers| {
        let mut event = event(&columns, "orders", "u", &row, &row);
        event["headers"] = headers;
        event
    };
    headers.into_iter().map(with_headers).collect()
}

fn messages() -> Vec<Json> {
    let block = json!({"type": "struct", "name": "io.debezium.connector.postgresql.Message", "version": 1,
        "fields": [["prefix", "string?"], ["content", "bytes?"]]});
    let schema = json!({"type": "struct", "name": "io.debezium.connector.postgresql.MessageValue", "version": 1,
        "fields": [["op", "string"], ["ts_ms", "int64?"], ["message", block]]});
    let contents = [
        r#"{"id":"1","aggregatetype":"order","aggregateid":"7","payload":"{}","none":null}"#,
        r#"{"id":2,"big":5000000000,"total":1.5,"paid":true,"tags":["a"],"to":{"city":"Oslo","at":{"x":1}}}"#,
        // The JAR merges an array's objects in an order that varies between JVMs. These give one schema in any order.
        r#"{"items":[{"a":1},{"a":2},null]}"#,
        r#"{"items":[{"a":1,"b":"x"},{"a":2}]}"#,
        r#"{"items":[{"a":1,"b":null},{"a":2,"b":"x"}]}"#,
        r#"{"items":[{"a":1},{"a":2,"b":null,"c":[]}]}"#,
        r#"{"order":{"items":[{"parts":[{"a":1},{}]},{"parts":[{"a":2},{}]}]}}"#,
        r#"{"rows":[[{"a":1},{"a":1,"b":2}],[{"a":1}]]}"#,
        r#"{"rows":[[{"a":1}],[{"a":1},{}]],"none":[],"numbers":[null,1]}"#,
        "{}",
    ];
    let message = |content| {
        let content = base64::engine::general_purpose::STANDARD.encode(content);
        let block = json!({"prefix": "outbox", "content": {"$bytes": content}});
        record(&schema, &json!({"op": "m", "ts_ms": 1, "message": block}))
    };
    contents.into_iter().map(message).chain([heartbeat()]).collect()
}

/// Binary and other values.
fn payloads() -> Vec<Json> {
    let bytes = json!({"$bytes": "AP8B"});
    let none = Json::Null;
    vec![
        record(&json!("bytes"), &bytes),
        record(&none, &bytes),
        record(&json!("bytes?"), &none),
        record(&none, &none),
        record(&json!("string?"), &none),
        record(&none, &json!("text")),
        heartbeat(),
    ]
}
