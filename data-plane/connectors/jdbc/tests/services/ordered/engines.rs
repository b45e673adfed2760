//! Streams of one engine in the targets of all: types, long keys and cascades. The rows are read as `kcctl verify` reads them.

use rand::prelude::*;
use towpath_copy::messages::{Folding, Reaction, Reference, TypeKind};
use towpath_copy::verify::{Reader, RowConsumer};

use super::*;
use crate::databases::MariaDb;

const COLLATION: &str = "utf8mb4_general_ci";
/// No server has it.
const OTHER_COLLATION: &str = "utf8mb4_other_cs";

pub(super) fn foldings(engine: &str) -> Vec<Folding> {
    let folding = |name: &str| Folding {
        name: name.to_owned(),
        pads: true,
        characters: ('A'..='Z').chain(['á']).collect(),
        replacements: ('a'..='z').chain(['a']).map(String::from).collect(),
        ..Folding::default()
    };
    [COLLATION, OTHER_COLLATION]
        .into_iter()
        .filter(|_| engine != "postgresql")
        .map(folding)
        .collect()
}

/// Like [`column`], with a kind and several modifiers. `_` stands for a space in the type.
pub(super) fn typed(id: u32, text: &str) -> Column {
    let mut column = column(id, text);
    let declared = column.r#type.as_mut().unwrap();
    let name = declared.name.take().unwrap().name.replace('_', " ");
    let kind = match name.as_str() {
        "int" | "bit" | "year" => TypeKind::Int32,
        "decimal" | "numeric" | "bigint unsigned" => TypeKind::Decimal,
        "float" => TypeKind::Float32,
        "double" => TypeKind::Float64,
        "varbinary" | "longblob" | "point" => TypeKind::Binary,
        "bool" => TypeKind::Boolean,
        "date" => TypeKind::Date,
        "time" => TypeKind::Duration,
        "timestamp" | "timestamptz" => TypeKind::Instant,
        "json" => TypeKind::Json,
        _ => TypeKind::Text,
    };
    declared.set_kind(kind);
    declared.modifiers = declared
        .modifiers
        .concat()
        .split_terminator(',')
        .map(str::to_owned)
        .collect();
    if name == "enum" || name == "set" {
        declared.labels = std::mem::take(&mut declared.modifiers);
    }
    declared.name = Some(Name::new("", name));
    column.collation = (kind == TypeKind::Text).then(|| Name::new("", COLLATION));
    column
}

/// A table whose first column is its primary key if it is `NOT NULL`.
pub(super) fn table(id: u64, name: &str, columns: &[&str]) -> Table {
    let mut table = if columns[0].ends_with('!') {
        keyed(id, name, &[])
    } else {
        keyless(id, name, &[])
    };
    table.columns = (1..).zip(columns).map(|(id, text)| typed(id, text)).collect();
    table
        .indexes
        .iter_mut()
        .for_each(|index| "PRIMARY".clone_into(&mut index.name));
    table
}

pub(super) fn sink(url: &str) -> ConfigMap {
    let mut config = config_at(url, "sink");
    config.insert("copy.default.schema", "public");
    config
}

struct Rows(Vec<String>);

impl RowConsumer for Rows {
    fn take(&mut self, cells: &[Option<&[u8]>]) {
        let texts = cells
            .iter()
            .map(|cell| str::from_utf8(cell.unwrap_or(b"NULL")).unwrap());
        self.0.push(Vec::from_iter(texts).join("|"));
    }
}

/// Returns the sorted rows of a live table, after checking its columns.
pub(super) async fn copied(config: &ConfigMap, table: &Table) -> Vec<String> {
    let connector = connector(CONFLUENT);
    let reader = Reader::open(connector.copy(), config).await.unwrap();
    let mut reader = reader.and_then(Reader::into_target).unwrap();
    let state = reader.begin().await.unwrap().unwrap();
    let known = &state.tables[&table.id];
    assert!(!known.is_loading, "{known:?}");
    let definition = &reader.translator().translate(&state.engine, &known.definition).0;
    assert_eq!(
        reader.inspect(&[definition]).await.unwrap()[&table.id].mismatches,
        [].into()
    );
    reader.open(definition).await.unwrap();
    let mut rows = Rows(Vec::new());
    while reader.read(2, &mut rows).await.unwrap() == 2 {}
    reader.close().await;
    rows.0.sort();
    rows.0
}

/// Blocks the reader's runtime at the first row, until the table has been altered.
struct Freeze<'d>(Option<&'d Postgres>);

impl RowConsumer for Freeze<'_> {
    fn take(&mut self, _: &[Option<&[u8]>]) {
        if let Some(db) = self.0.take() {
            db.run_while_frozen("SET lock_timeout = '2min'; ALTER TABLE t ADD added int");
        }
    }
}

#[tokio::test]
async fn postgres_ends_a_verification_that_froze_among_its_rows() {
    let db = Postgres::create().await;
    let config = config(&db, "sink");
    let table = keyed(1, "t", &["id int4!", "body text"]);
    Stream::start(&config, &[&table]).await.load(&table, &[]).await;
    db.run("INSERT INTO t SELECT id, repeat('x', 100000) FROM generate_series(1, 1000) id")
        .await;

    let reader = Reader::open(connector(CONFLUENT).copy(), &config).await.unwrap();
    let mut reader = reader.and_then(Reader::into_target).unwrap();
    reader.begin().await.unwrap();
    reader.open(&table).await.unwrap();

    assert!(reader.read(1000, &mut Freeze(Some(&db))).await.is_err());
    assert_eq!(query(&db, "SELECT count(added) FROM t").await, "(0)");
}

async fn both_targets() -> [ConfigMap; 2] {
    [Postgres::create().await.url(), MariaDb::create().await.url()].map(|url| sink(&url))
}

#[tokio::test]
async fn mysql_values_are_stored_and_matched_exactly() {
    let columns = [
        "t varchar(9)",
        "n bigint_unsigned",
        "d decimal(6,2)",
        "f float",
        "g double",
        "b bit(9)",
        "y year",
        "z date",
        "s timestamp(3)",
        "l time",
        "e enum(2,1,it's)",
        "m set(a,b)",
        "j json",
        "x varbinary(9)",
        "p point",
    ];
    let point = format!("\\x000000000101{}", "00".repeat(19));
    let json = r#"{"a\"": [1.50, 0.9899999999999999, 1.0000000000000003e-25, "1.10"]}"#;
    let rest = format!(
        "18446744073709551615|-0.50|3.4028235e38|0.1|257|0|2024-02-31|2024-01-31 10:00:00.120+00|-838:59:59||a,b|{json}|\\x00ff275c|{point}"
    );
    let [kept, lower, padded] = ["A'\\😀", "a'\\😀", "A'\\😀 "].map(|text| format!("{text}|{rest}"));
    let other =
        "NULL|0|1.00|0.1|1e300|0|2024|0000-00-00|0000-00-00 00:00:00.000+00|00:00:01|1||null|\\x|NULL";
    let mut table = table(1, "t", &columns);
    let [mut postgres, mysql] = both_targets().await;
    postgres.insert("copy.casts", "t.z=null,t.s=null");
    for config in [&postgres, &mysql] {
        let mut stream = Stream::start_as("mysql", config, &[&table]).await;
        stream.load(&table, &[]).await;
        stream
            .reload(&mut table, &[&kept, &lower, &padded, other, other])
            .await;
        let deletes = [lower.as_str(), &padded, other].map(|row| format!("-{row}"));
        stream
            .change(&table, &deletes.each_ref().map(String::as_str))
            .follow(&table)
            .await;
    }
    assert_eq!(copied(&mysql, &table).await, [kept.as_str(), other]);
    let rows = copied(&postgres, &table).await;
    assert!(
        rows[0].starts_with("A'\\😀|18446744073709551615|-0.50|3.4028235e+38|0.1|257|0|NULL|"),
        "{rows:?}"
    );
    assert_eq!(
        rows[1..],
        ["NULL|0|1.00|0.1|1e+300|0|2024|NULL|NULL|00:00:01|1||null|\\x|NULL"]
    );
}

#[tokio::test]
async fn keys_and_indexed_values_can_exceed_the_size_of_an_index_entry() {
    // PostgreSQL would compress a regular text.
    let mut random = StdRng::seed_from_u64(1);
    let long: String = (0..9000).map(|_| random.random_range('a'..='z')).collect();
    let mut table = table(1, "t", &["k text!", "v text"]);
    table.indexes.push(index("v", 2, ""));
    for (engine, config) in ["mysql", "postgresql"].into_iter().zip(both_targets().await) {
        let mut stream = Stream::start_as(engine, &config, &[&table]).await;
        let rows = ["a", "A", "a ", "\\"].map(|end| format!("{long}{end}|{long}"));
        stream.load(&table, &[&rows[0]]).await;
        stream
            .reload(&mut table, &rows.each_ref().map(String::as_str))
            .await;
        let changes = [
            format!("-{long}a|NULL"),
            format!("~{long}A|new"),
            format!("~{long}\\|NULL>b|="),
            "+c|c".to_owned(),
        ];
        stream
            .change(&table, &changes.each_ref().map(String::as_str))
            .follow(&table)
            .await;
        let mut rows = Vec::from_iter(
            copied(&config, &table)
                .await
                .iter()
                .map(|row| row.replace(&long, "_")),
        );
        rows.sort();
        assert_eq!(rows, ["_A|new", "_a |_", "b|_", "c|c"], "{engine}");
        stream.idle().await;
        assert_eq!(stream.task.findings(), []);
        stream.change(&table, &["+c|duplicate"]).commit().await;
        stream.load(&table, &[]).await;
    }
}

#[tokio::test]
async fn cascades_find_rows_by_the_collation_of_the_source() {
    let child = |id, first, collation: &str, on_delete: Reaction| {
        let mut table = table(id, &format!("t{id}"), &[first, "owner varchar(9)", "n int"]);
        table.columns[1].collation = Some(Name::new("", collation));
        table.references = vec![Reference {
            id: 1,
            columns: vec![2, 3],
            on_delete: on_delete.into(),
            on_update: Reaction::Cascade.into(),
            foldings: vec![collation.to_owned(), String::new()],
            ..Reference::default()
        }];
        table
    };
    let tables = [
        &child(1, "id int!", COLLATION, Reaction::SetNull),
        &child(2, "id int", OTHER_COLLATION, Reaction::Cascade),
    ];
    for config in both_targets().await {
        let mut stream = Stream::start_as("mysql", &config, &tables).await;
        for table in tables {
            stream
                .load(table, &["1|ANN |1", "2|ánn|1", "3|ann|2", "4|bá|1"])
                .await;
        }
        // The foldings must outlast the task.
        let mut stream = stream.successor(&config).await;
        for table in tables {
            stream
                .change(table, &["+5|Ann|1", "^ann|1", "^BA|1>cy|7"])
                .follow(table)
                .await;
        }
        assert_eq!(
            copied(&config, tables[0]).await,
            ["1|NULL|NULL", "2|NULL|NULL", "3|ann|2", "4|cy|7", "5|NULL|NULL"]
        );
        assert_eq!(copied(&config, tables[1]).await, ["3|ann|2", "4|cy|7"]);
        stream.idle().await;
        assert!(!format!("{:?}", stream.task.findings()).contains("index"));
    }
}

#[tokio::test]
async fn names_that_a_target_refuses_are_found_beforehand_and_fixed_by_the_advised_rule() {
    let cases = [("mysql", "xmin int"), ("postgresql", "ID int")];
    for ((engine, column), mut config) in cases.into_iter().zip(both_targets().await) {
        let table = table(1, "t", &["id int!", column]);
        let definitions = towpath_copy::translation::encode_definitions(engine, [&table]);
        config.insert(towpath_copy::keys::CHECK_DEFINITIONS, definitions);
        let message = validate(&config).await.concat();
        let rule = message
            .split_once("--cast ")
            .expect(&message)
            .1
            .split('`')
            .next()
            .unwrap();
        config.insert("copy.casts", rule.trim_matches('\''));
        assert_eq!(validate(&config).await, [""; 0]);
        Stream::start_as(engine, &config, &[&table])
            .await
            .load(&table, &["1|2"])
            .await;
        assert_eq!(copied(&config, &table).await, ["1|2"]);
    }
}
