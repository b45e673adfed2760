//! Compares the records of the two connectors, case by case.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use serde_json::Value as Json;

use super::Dialect;
use super::capture::Output;
use super::case::tagged;
use super::settings::Settings;

/// The fields that hold the time at which an event was processed or, in a snapshot's `source`, was read.
const TIMES: [&str; 3] = ["ts_ms", "ts_us", "ts_ns"];
/// The positions in a PostgreSQL snapshot's `source`, which depend on when the connector started.
const POSITIONS: [&str; 3] = ["sequence", "txId", "lsn"];
const MASK: &str = "masked";
/// The start of a column's name after a rename.
const RENAMED: &str = "renamed";
/// Longer values are truncated when a difference is printed.
const MOST_CHARACTERS: usize = 400;

#[derive(Clone, Debug)]
pub(super) struct Difference {
    /// Describes the record.
    record: String,
    /// The path within the record, such as `value.payload.after.id`.
    pub(super) path: String,
    java: Json,
    towpath: Json,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let java = self.java.to_string();
        let towpath = self.towpath.to_string();
        writeln!(f, "{}: {}", self.record, self.path)?;
        write!(
            f,
            "  Debezium: {java:.MOST_CHARACTERS$}\n  Towpath:  {towpath:.MOST_CHARACTERS$}"
        )
    }
}

/// Returns the differences by the position of their case. Those under `None` belong to the whole group.
pub(super) fn differences(
    outputs: &[Output; 2],
    dialect: Dialect,
) -> BTreeMap<Option<usize>, Vec<Difference>> {
    let whole = |path: &str, [java, towpath]: [Json; 2]| {
        let record = "the connector".to_owned();
        let path = path.to_owned();
        BTreeMap::from([(
            None,
            vec![Difference {
                record,
                path,
                java,
                towpath,
            }],
        )])
    };

    if outputs.iter().any(|output| output.failure.is_some()) {
        return whole(
            "failure",
            outputs.each_ref().map(|output| output.failure.clone().into()),
        );
    }

    let mut found = BTreeMap::new();
    for (case, [java, towpath]) in by_case(outputs) {
        let differences = in_records(normalize(java, dialect), normalize(towpath, dialect));
        if !differences.is_empty() {
            found.insert(case, differences);
        }
    }

    if let [Some(java), Some(towpath)] = outputs.each_ref().map(|output| &output.offset)
        && java != towpath
    {
        found.extend(whole("offset", [java.clone(), towpath.clone()]));
    }

    let [java, towpath] = outputs.each_ref().map(|output| &output.records);
    let mut topics = java
        .iter()
        .zip(towpath)
        .map(|(java, towpath)| [&java["topic"], &towpath["topic"]]);
    match topics.find(|[java, towpath]| java != towpath) {
        Some(topics) if found.is_empty() && java.len() == towpath.len() => {
            whole("order of topics", topics.map(Json::clone))
        }
        _ => found,
    }
}

/// Removes the differences in which Debezium shows a column that the settings hide: a masked column that is not text, or
/// a hidden column after a rename. No key restores that.
pub(super) fn without_leaks(
    mut found: BTreeMap<Option<usize>, Vec<Difference>>,
    settings: &Settings,
) -> BTreeMap<Option<usize>, Vec<Difference>> {
    let rules = || settings.iter().filter(|(key, _)| key.starts_with("column.mask."));
    let hides = rules().next().is_some() || settings.contains_key("column.exclude.list");

    let is_leak = |Difference {
                       path, java, towpath, ..
                   }: &Difference| {
        let is_masked = |name: &str| rules().any(|(_, columns)| columns.ends_with(&format!(".{name}")));
        let is_blank = towpath
            .to_string()
            .trim_matches(['"', '0', '.', 'A', '=', '[', ']'])
            .is_empty()
            || matches!(towpath, Json::Null | Json::Bool(false));
        let renamed = |side: &Json| side.to_string().matches(RENAMED).count();
        let is_value = path.starts_with("value.payload.");

        (is_value && is_blank && path.split('.').any(is_masked))
            || (hides && renamed(java) > renamed(towpath))
            || (is_value && path.contains(RENAMED) && rules().next().is_some())
    };
    found.retain(|_, differences| {
        differences.retain(|difference| !is_leak(difference));
        !differences.is_empty()
    });
    found
}

/// Assigns records to cases by the tag in their topic, message prefix or DDL, or else by their transaction.
fn by_case(outputs: &[Output; 2]) -> BTreeMap<Option<usize>, [Vec<Json>; 2]> {
    let own_case = |record: &Json| {
        let names = [
            &record["topic"],
            &record["key"]["payload"]["prefix"],
            &record["value"]["payload"]["ddl"],
        ];
        names.into_iter().find_map(|name| tagged(name.as_str()?))
    };

    let records = outputs.iter().flat_map(|output| &output.records);
    let transactions: HashMap<String, usize> = records
        .filter_map(|record| {
            Some((
                transaction(&record["value"]["payload"]["transaction"])?,
                own_case(record)?,
            ))
        })
        .collect();

    let mut cases: BTreeMap<_, [Vec<Json>; 2]> = BTreeMap::new();
    for (side, output) in outputs.iter().enumerate() {
        for record in &output.records {
            let case = own_case(record).or_else(|| {
                transactions
                    .get(&transaction(&record["key"]["payload"])?)
                    .copied()
            });
            cases.entry(case).or_default()[side].push(record.clone());
        }
    }
    cases
}

/// Reads the `id` of a transaction. In PostgreSQL it has a position appended, which differs from record to record.
fn transaction(fields: &Json) -> Option<String> {
    let id = fields["id"].as_str()?;
    let number = id
        .split_once(':')
        .filter(|(number, _)| number.parse::<u64>().is_ok());
    Some(number.map_or(id, |(number, _)| number).to_owned())
}

fn source(record: &Json) -> &Json {
    &record["value"]["payload"]["source"]
}

fn operation(record: &Json) -> &str {
    let payload = &record["value"]["payload"];
    payload["op"]
        .as_str()
        .or(payload["status"].as_str())
        .unwrap_or(if payload.is_null() { "tombstone" } else { "ddl" })
}

/// Masks what legitimately differs, and sorts each table's snapshot rows, leaving the `snapshot` markers in place.
fn normalize(mut records: Vec<Json>, dialect: Dialect) -> Vec<Json> {
    for record in &mut records {
        let has_no_transaction = source(record).get("txId").is_some_and(Json::is_null);
        let is_snapshot = source(record)["snapshot"]
            .as_str()
            .is_some_and(|marker| marker != "false");

        if !source(record).is_null() {
            mask(record, "/value/payload", &TIMES);
        }
        if is_snapshot || has_no_transaction {
            mask(record, "/value/payload/source", &TIMES);
        }
        if is_snapshot {
            mask(record, "/value/payload/source", &POSITIONS);
        }

        mask(record, "/headers", &["__debezium.context.runId"]);
        mask_message_counts(record);
        if dialect != Dialect::Postgres {
            mask_transaction_time(record);
        }
        normalize_history(record);
    }

    let is_same_snapshot = |a: &Json, b: &Json| a["topic"] == b["topic"] && [a, b].map(operation) == ["r"; 2];
    for rows in records
        .chunk_by_mut(is_same_snapshot)
        .filter(|rows| rows.len() > 1)
    {
        let markers: Vec<Json> = rows.iter().map(|row| source(row)["snapshot"].clone()).collect();
        rows.sort_by_cached_key(|row| row["value"]["payload"]["after"].to_string());
        for (row, marker) in rows.iter_mut().zip(markers) {
            row["value"]["payload"]["source"]["snapshot"] = marker;
        }
    }
    records
}

/// Removes the intentional differences from a schema history record. Towpath adds fields that Debezium ignores. It
/// names the previous table of `ALTER TABLE ... RENAME`, without which Debezium recovers a table that no longer exists.
/// It also includes a streamed statement's own GTID in `gtids`, because Debezium would otherwise apply the statement
/// too early. The groups that restart check that both connectors read these records in the same way.
fn normalize_history(record: &mut Json) {
    let Some(Json::Object(fields)) = record.pointer_mut("/value/payload") else {
        return;
    };
    let Some(position) = fields.get_mut("position") else {
        return;
    };

    let last = if position["snapshot"].is_null() {
        "ts_sec"
    } else {
        "gtids"
    };
    let compared = ["file", "pos", "server_id", "snapshot", last];
    *position = Json::from_iter(compared.map(|name| (name, position[name].clone())));

    fields.retain(|name, _| !name.starts_with("towpath"));
    let changes = fields.get_mut("tableChanges").and_then(Json::as_array_mut);
    for change in changes.into_iter().flatten() {
        if let Some(Json::Object(table)) = change.get_mut("table") {
            table.retain(|name, _| !name.starts_with("towpath"));
        }
    }

    let is_alter = fields
        .get("ddl")
        .and_then(Json::as_str)
        .is_some_and(|ddl| ddl.starts_with("ALTER"));
    if let Some(Json::Object(change)) = record
        .pointer_mut("/value/payload/tableChanges/0")
        .filter(|_| is_alter)
    {
        change.shift_remove("previousId");
    }
}

/// Masks the time of BEGIN and END records. Where a binlog has only whole seconds, Debezium gives them the time of the
/// preceding event, which can belong to a much older transaction.
fn mask_transaction_time(record: &mut Json) {
    let time = record["value"]["payload"]["ts_ms"].as_i64();
    if matches!(operation(record), "BEGIN" | "END") && time.is_some_and(|time| time % 1000 == 0) {
        mask(record, "/value/payload", &["ts_ms"]);
    }
}

/// Masks the event counts of logical messages. Debezium counts each message as a table of its own, which is named after
/// a Java object's address.
fn mask_message_counts(record: &mut Json) {
    if operation(record) == "m" {
        mask(record, "/value/payload/transaction", &["data_collection_order"]);
    }
    if let Some(Json::Array(counts)) = record.pointer_mut("/value/payload/data_collections") {
        counts.retain(|count| {
            let name = count["data_collection"].as_str().unwrap_or_default();
            name != "LOGICAL_DECODING_MESSAGE" && !name.contains("LogicalDecodingMessageId@")
        });
    }
}

/// Replaces the fields' values, unless they are null.
fn mask(record: &mut Json, pointer: &str, fields: &[&str]) {
    for field in fields {
        let value = record.pointer_mut(&format!("{pointer}/{field}"));
        if let Some(value) = value.filter(|value| !value.is_null()) {
            *value = MASK.into();
        }
    }
}

/// Returns the first difference at each path.
fn in_records(java: Vec<Json>, towpath: Vec<Json>) -> Vec<Difference> {
    let operations =
        [&java, &towpath].map(|records| records.iter().map(operation).collect::<Vec<_>>().join(" "));
    let mut found = Vec::new();
    if operations[0] == operations[1] {
        for (java, towpath) in java.iter().zip(&towpath) {
            let ddl = java["value"]["payload"]["ddl"].as_str().unwrap_or_default();
            let record = format!("{} in {} {ddl:.80}", operation(java), java["topic"]);
            in_values(&record, "", [java, towpath], &mut found);
        }
    } else {
        let [java, towpath] = operations.map(Json::from);
        in_values("all records", "operations", [&java, &towpath], &mut found);
    }
    found
}

fn in_values(record: &str, path: &str, [java, towpath]: [&Json; 2], found: &mut Vec<Difference>) {
    let below = |name: &str| format!("{path}{}{name}", if path.is_empty() { "" } else { "." });
    match (java, towpath) {
        (Json::Object(java), Json::Object(towpath)) if java.keys().eq(towpath.keys()) => {
            for ((name, java), towpath) in java.iter().zip(towpath.values()) {
                in_values(record, &below(name), [java, towpath], found);
            }
        }
        (Json::Array(java), Json::Array(towpath)) if java.len() == towpath.len() => {
            for (java, towpath) in java.iter().zip(towpath) {
                let name = field_name(java).unwrap_or("[]");
                in_values(record, &below(name), [java, towpath], found);
            }
        }
        // Do not accept equal objects here, because equality ignores the order of their members.
        _ if java == towpath && !java.is_object() => {}
        _ => {
            let names = |value: &Json| {
                let names = value.as_array()?.iter().map(field_name);
                names.collect::<Option<Json>>()
            };
            let difference = Difference {
                record: record.to_owned(),
                path: path.to_owned(),
                java: names(java).unwrap_or_else(|| java.clone()),
                towpath: names(towpath).unwrap_or_else(|| towpath.clone()),
            };
            if found.iter().all(|other| other.path != path) {
                found.push(difference);
            }
        }
    }
}

/// The name of a field in a Connect or Avro schema.
fn field_name(field: &Json) -> Option<&str> {
    field["field"].as_str().or(field["name"].as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn output(events: &[(&str, i32, &str, i32)]) -> Output {
        let record = |&(op, id, snapshot, lsn): &(&str, i32, &str, i32)| {
            let source = json!({ "snapshot": snapshot, "txId": 1, "lsn": lsn });
            let payload = json!({ "after": { "id": id }, "source": source, "op": op, "ts_ms": lsn });
            json!({ "topic": "shop.public.orders_case3_", "value": { "payload": payload } })
        };
        Output {
            records: events.iter().map(record).collect(),
            ..Output::default()
        }
    }

    fn paths(java: Output, towpath: Output) -> Vec<String> {
        let found = differences(&[java, towpath], Dialect::Postgres)
            .remove(&Some(3))
            .unwrap_or_default();
        found.into_iter().map(|difference| difference.path).collect()
    }

    #[test]
    fn snapshot_rows_may_be_reordered_but_their_markers_may_not() {
        let java = || output(&[("r", 2, "first", 5), ("r", 1, "last", 5)]);
        assert!(paths(java(), output(&[("r", 1, "first", 7), ("r", 2, "last", 7)])).is_empty());
        assert_eq!(
            paths(java(), output(&[("r", 1, "last", 5), ("r", 2, "first", 5)])),
            ["value.payload.source.snapshot"]
        );
    }

    #[test]
    fn transaction_timestamp_may_differ_only_for_binlog_databases() {
        let begin = |time: i64| Output {
            records: vec![json!({ "value": { "payload": { "status": "BEGIN", "ts_ms": time } } })],
            ..Output::default()
        };
        let outputs = [begin(1000), begin(2000)];
        assert!(differences(&outputs, Dialect::MariaDb).is_empty());
        assert!(!differences(&outputs, Dialect::Postgres).is_empty());
    }

    #[test]
    fn comparison_reports_different_stream_positions_and_missing_records() {
        let java = || output(&[("c", 1, "false", 5)]);
        assert_eq!(
            paths(java(), output(&[("c", 1, "false", 7)])),
            ["value.payload.source.lsn"]
        );
        assert_eq!(paths(java(), output(&[])), ["operations"]);
    }
}
