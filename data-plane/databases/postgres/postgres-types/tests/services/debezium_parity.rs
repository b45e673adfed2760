//! Compares schemas and values with those that Debezium produced. `recorded.txt` explains its format.

use towpath_connect::data::validate;
use towpath_connect::{Schema, Value};
use towpath_json::{Format, Text};
use towpath_postgres_types::{Catalog, Described};
use towpath_postgres_wire::{Message, Tuple};

use crate::database::{Database, options};

/// Longer values are abbreviated.
const MAX_JSON: usize = 250;

#[tokio::test]
async fn snapshots_and_streams_have_the_recorded_schemas_and_values() {
    let mut database = Database::create("recorded").await;
    database.run(include_str!("types.sql")).await;
    let mut mismatches = Vec::new();
    let version = database.connection.server_version();
    for section in include_str!("recorded.txt").split("\n\n[").skip(1) {
        let mut lines = section.lines().filter(|line| !line.starts_with('#'));
        let (table, settings) = lines.next().unwrap().split_once(']').unwrap();
        let lines = lines.filter(|line| oldest_server(line) <= version);
        let cases: Vec<Vec<&str>> = lines.map(|line| line.splitn(3, " | ").collect()).collect();
        database.run(&create_table(table, &cases)).await;
        let results = read(&mut database, table, settings).await;
        assert_eq!(results.len(), cases.len());
        for (case, result) in cases
            .iter()
            .zip(results)
            .filter(|(case, result)| case[2] != result)
        {
            mismatches.push(format!(
                "[{table}] {} | {}\n  want {}\n  have {result}",
                case[0], case[1], case[2]
            ));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// The first server version that accepts a case.
fn oldest_server(line: &str) -> u32 {
    if line.starts_with("numeric(2,5)") || line.starts_with("numeric(3,-2)") {
        150_000
    } else if line.contains("multirange") || (line.starts_with("numeric") && line.contains("Infinity'")) {
        140_000
    } else {
        0
    }
}

/// A table with one column for each case, and one row.
fn create_table(table: &str, cases: &[Vec<&str>]) -> String {
    let (mut columns, mut storage, mut values) = (String::new(), String::new(), String::new());
    for (index, case) in cases.iter().enumerate() {
        columns += &format!(", c{index} {}", case[0]);
        values += &format!(", {}", case[1]);
        if case[1].contains("repeat(") || case[1].contains("array_fill(") {
            storage += &format!("ALTER TABLE {table} ALTER c{index} SET STORAGE EXTERNAL;");
        }
    }
    format!(
        "CREATE TABLE {table} (id int PRIMARY KEY{columns}); {storage} INSERT INTO {table} VALUES (1{values})"
    )
}

/// Reads, updates and deletes the row, and returns the result of each case.
async fn read(database: &mut Database, table: &str, settings: &str) -> Vec<String> {
    let mut catalog = Catalog::new(options(settings));
    let described = database.describe(&mut catalog, table).await;
    let rows = database
        .connection
        .query(&format!("TABLE {table}"))
        .await
        .unwrap();
    let snapshot = render(&described, &rows[0]);
    let messages = database
        .stream(&format!("UPDATE {table} SET id = id; DELETE FROM {table}"))
        .await;
    let [
        ..,
        Message::Relation(relation),
        Message::Update { new, .. },
        Message::Delete { old, .. },
        _,
    ] = &messages[..]
    else {
        panic!("unexpected messages: {messages:?}");
    };
    let described = catalog
        .describe_relation(&mut database.connection, relation)
        .await
        .unwrap();
    let (updated, deleted) = (render(&described, new), render(&described, old));
    let result = |index: usize| {
        let mut parts = vec![snapshot[index].join(" ")];
        let changed = updated[index]
            .iter()
            .zip(&snapshot[index])
            .filter(|(new, old)| new != old);
        let changed: Vec<&str> = changed.map(|(new, _)| new.as_str()).collect();
        parts.extend((!changed.is_empty()).then(|| format!("stream: {}", changed.join(" "))));
        let old = deleted[index].get(2).filter(|value| *value != "null");
        parts.extend(old.map(|value| format!("deleted: {value}")));
        parts.join(" | ")
    };
    (1..snapshot.len()).map(result).collect()
}

/// Returns the source type, the schema and the value of each column.
fn render(described: &Described, row: &Tuple) -> Vec<Vec<String>> {
    let number = |number: Option<i32>| match number {
        Some(i32::MAX) => "max".to_owned(),
        _ => number.map(|number| number.to_string()).unwrap_or_default(),
    };
    let mut rendered = Vec::new();
    for ((column, converter), cell) in described
        .table
        .columns
        .iter()
        .zip(&described.converters)
        .zip(row.cells())
    {
        let Some(schema) = &column.schema else {
            rendered.push(vec!["omitted".to_owned()]);
            continue;
        };
        let value = converter.convert(cell, row.buffer()).map(|value| {
            validate::value(schema, &value).unwrap();
            Some(json(schema, &value))
                .filter(|text| text.len() <= MAX_JSON)
                .unwrap_or_else(|| "…".to_owned())
        });
        rendered.push(vec![
            format!(
                "{}({},{})",
                column.type_name.to_uppercase(),
                number(column.length),
                number(column.scale)
            ),
            summary(schema),
            value.unwrap_or_else(|error| format!("{error:?}")),
        ]);
    }
    rendered
}

fn summary(schema: &Schema) -> String {
    let mut text = schema
        .kind()
        .name()
        .to_lowercase()
        .replace("float64", "double")
        .replace("float32", "float");
    if let Some(name) = schema.name() {
        let short = name
            .strip_prefix("io.debezium.")
            .or(name.strip_prefix("org.apache.kafka."));
        text += &format!(":{}", short.unwrap());
        text.extend(
            schema
                .version()
                .filter(|&version| version != 1)
                .map(|version| format!("/{version}")),
        );
        assert!(schema.version().is_some(), "{name}");
    }
    text.extend(schema.is_optional().then_some('?'));
    let mut parts: Vec<String> = schema
        .parameters()
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    parts.extend(schema.doc().map(|doc| format!("doc={doc}")));
    parts.extend(
        schema
            .key_schema()
            .into_iter()
            .chain(schema.value_schema())
            .map(|part| summary(part)),
    );
    parts.extend(
        schema
            .fields()
            .iter()
            .map(|field| format!("{} {}", field.name, summary(&field.schema))),
    );
    text.extend((!parts.is_empty()).then(|| format!("({})", parts.join(", "))));
    text.extend(
        schema
            .default_value()
            .map(|default| format!("={}", json(schema, default))),
    );
    text
}

fn json(schema: &Schema, value: &Value) -> String {
    let mut text = Text::default();
    Format::LENIENT.write(&mut text, Some(schema), value).unwrap();
    String::from_utf8(text.take()).unwrap()
}
