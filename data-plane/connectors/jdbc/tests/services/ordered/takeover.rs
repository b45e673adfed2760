//! `copy.replaces`, with a default-format task that keeps running.

use towpath_connect::SchemaBuilder;
use towpath_copy::translation::encode_definitions;

use super::engines::{sink, table};
use super::*;
use crate::databases::{AnyDatabase, MariaDb};
use crate::events::{EXACT, SourceTable, rows, servers, start, typed};
use crate::sinks::Sink;

const COLUMNS: [&str; 2] = ["id int!", "a varchar(9)"];

fn event(op: &str, id: i32) -> SinkRecord {
    let text = || {
        typed(
            SchemaBuilder::new(towpath_connect::Type::String),
            "character varying(5)",
        )
    };
    SourceTable::new([("a", text()), ("gone", text())]).event(op, id, &["old".into(), "x".into()])
}

/// Returns a default-format sink that has written two rows to `t`, and the configuration that replaces it.
async fn predecessor(db: &AnyDatabase, tables: &[&Table]) -> (Sink, ConfigMap) {
    let mut old = start(db, &EXACT).await;
    old.put(&[event("c", 1), event("c", 2)]).await;
    let mut config = sink(&db.url());
    config.insert("copy.replaces", "test");
    config.insert("copy.check.existing", "true");
    config.insert("offsets.table", "offsets");
    config.insert(
        "copy.check.definitions",
        encode_definitions("mysql", tables.iter().copied()),
    );
    (old, config)
}

async fn assert_warns(config: &ConfigMap, parts: &[&str]) {
    let found = validate(config).await;
    let is_found = |part: &&str| found.iter().any(|message| message.contains(part));
    assert!(
        found.len() == parts.len() && parts.iter().all(is_found),
        "{found:#?}"
    );
}

/// `obstacle` keeps the table from being replaced, and `required` makes the column `gone` `NOT NULL`.
async fn replace_after_fix(db: AnyDatabase, obstacle: &str, required: &str) {
    let t = table(1, "t", &COLUMNS);
    let (mut old, config) = predecessor(&db, &[&t]).await;
    for sql in ["CREATE VIEW mine AS SELECT id FROM t", obstacle, required] {
        db.run(sql).await;
    }
    assert_warns(&config, &["would be parked", "keeps the columns \"gone\""]).await;
    let mut stream = Stream::start_as("mysql", &config, &[&t]).await;
    stream.stage(&t, &["2|new", "3|new"]).await;
    let fix = stream.parked(&t).await.fix;
    assert_eq!(rows(&db, "id, a").await, ["1 old", "2 old"]);

    db.run(advice(&fix)).await;
    stream.live(&t).await;
    old.put(&[event("d", 2), event("c", 9)]).await;
    stream.idle().await;
    stream.change(&t, &["+4|later"]).follow(&t).await;
    assert_eq!(rows(&db, "id, a, gone").await, ["2 new x", "3 new", "4 later"]);
    assert_eq!(
        db.texts("SELECT concat(id) FROM mine ORDER BY 1").await,
        ["2", "3", "4"]
    );
    assert_warns(&config, &["has copied to"]).await;

    let partitions = [TopicPartition {
        topic: "shop.public.new".into(),
        partition: 0,
    }];
    let error = Chain(&old.task.open(&partitions).await.unwrap_err()).to_string();
    assert!(error.contains("reset the offsets"), "{error}");
    let url = db.url();
    let default = ConfigMap::from_iter([
        ("name", "test"),
        ("connection.url", &url),
        ("offsets.table", "offsets"),
    ]);
    connector(CONFLUENT)
        .alter_offsets(&default, &[(partitions[0].clone(), None)])
        .await
        .unwrap();
    old.task.open(&partitions).await.unwrap();
}

#[tokio::test]
async fn postgres_table_is_replaced_and_its_old_sink_fenced() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    replace_after_fix(
        db,
        "CREATE VIEW retyped AS SELECT a FROM t",
        "ALTER TABLE t ALTER gone SET NOT NULL",
    )
    .await;
}

#[tokio::test]
async fn mysql_table_is_replaced_and_its_old_sink_fenced() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    let child = "CREATE TABLE child (id int, FOREIGN KEY (id) REFERENCES t (id))";
    replace_after_fix(db, child, "ALTER TABLE t MODIFY gone varchar(5) NOT NULL").await;
}

#[tokio::test]
async fn table_without_both_the_mark_and_an_offset_is_not_replaced() {
    for db in servers().await {
        let tables = [&table(1, "t", &COLUMNS), &table(2, "u", &COLUMNS)];
        let (_, config) = predecessor(&db, &tables).await;
        db.run("ALTER TABLE t RENAME TO u").await;
        db.run("CREATE TABLE t (id int PRIMARY KEY)").await;
        db.run("INSERT INTO offsets VALUES ('other', 'shop.public.u', 0, 2, '', '')")
            .await;
        assert_warns(&config, &["t\" already exists", "u\" already exists"]).await;
        let mut stream = Stream::start_as("mysql", &config, &tables).await;
        for table in tables {
            stream.stage(table, &["3|new"]).await;
            let reason = stream.parked(table).await.reason;
            assert!(reason.contains("did not create"), "{reason}");
        }
    }
}
