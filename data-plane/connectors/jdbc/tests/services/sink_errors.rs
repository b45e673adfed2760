//! Which errors skip a record, which are retried, and which fail the task.

use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ErrorKind, TopicPartition, Value};
use towpath_testkit::conformance;

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite};
use crate::sinks::{AIVEN, CONFLUENT, Sink, UPSERT, name, names, plugin};

const NO_RETRIES: (&str, &str) = ("max.retries", "0");
const ROWS: &str = "SELECT concat_ws(' ', id, name) FROM t ORDER BY id";

#[tokio::test]
async fn configuration_errors_are_never_tolerated() {
    let partition = TopicPartition {
        topic: "t".into(),
        partition: 0,
    };
    let records = conformance::numbered_records(&partition, 0..3).unwrap();
    let mut schemaless = records.clone();
    for record in &mut schemaless {
        record.record.value_schema = None;
    }
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (n BIGINT); CREATE TABLE other (m INT); CREATE TABLE needy (n BIGINT, m INT NOT NULL)")
            .await;
        for (entries, records) in [
            (&[("table.name.format", "absent")][..], &records),
            (&[("table.name.format", "other")], &records),
            (&[("table.name.format", "needy")], &records),
            (&[("table.name.format", "a..b")], &records),
            (&[("pk.mode", "record_value"), ("pk.fields", "typo")], &records),
            (&[("pk.mode", "record_key")], &records),
            (&[("fields.whitelist", "typo")], &records),
            (&[], &schemaless),
        ] {
            let mut config: ConfigMap = entries.iter().copied().chain([NO_RETRIES]).collect();
            config.insert("connection.url", db.url());
            for class in [CONFLUENT, AIVEN] {
                let outcome = conformance::broken_pipeline(&plugin(class), &config, records).await;
                outcome.unwrap_or_else(|violation| panic!("{entries:?} on {}: {violation}", db.url()));
            }
        }
    }
}

#[tokio::test]
async fn bad_record_is_skipped_only_if_it_is_reported() {
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id INT PRIMARY KEY, name TEXT NOT NULL)")
            .await;
        let rows = [name(1, "a"), vec![Value::Int32(2), Value::Null], name(3, "c")];
        let records = Sink::start(&db.url(), &[]).await.rows("t", &names(), &rows);
        let config = ConfigMap::from_iter([("connection.url", db.url().as_str())]);
        for class in [CONFLUENT, AIVEN] {
            db.run("DELETE FROM t").await;
            conformance::bad_record(&plugin(class), &config, &records, 1)
                .await
                .unwrap();
            assert_eq!(db.texts(ROWS).await, ["1 a", "3 c"]);
        }
    }
}

#[tokio::test]
async fn write_to_a_temporarily_renamed_table_is_retried_without_data_loss() {
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id INT, name TEXT)").await;
        let mut sink = Sink::start(&db.url(), &[("auto.create", "false")]).await;
        let records = sink.rows("t", &names(), &[name(1, "a"), name(2, "b")]);
        sink.put(&records[..1]).await;
        db.run("ALTER TABLE t RENAME TO u").await;
        for _ in 0..2 {
            let error = sink.put_once(&records[1..]).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Retriable, "{}", Chain(&error));
        }
        db.run("ALTER TABLE u RENAME TO t").await;
        sink.put_once(&records[1..]).await.unwrap();
        assert_eq!(db.texts(ROWS).await, ["1 a", "2 b"]);
        assert_eq!(sink.reported(), []);
    }
}

#[tokio::test]
async fn child_waits_for_its_parents_topic_and_only_an_orphan_is_rejected() {
    for db in AnyDatabase::create_all().await {
        db.run(
            "CREATE TABLE p (id INT PRIMARY KEY, name TEXT); \
             CREATE TABLE t (id INT PRIMARY KEY, name TEXT, FOREIGN KEY (id) REFERENCES p (id))",
        )
        .await;
        let retries = [
            ("max.retries", "3"),
            ("retry.backoff.ms", "0"),
            ("connection.foreign_keys", "on"),
        ];
        let mut sink = Sink::start(&db.url(), &[&UPSERT[..], &retries].concat()).await;

        let children = sink.rows("t", &names(), &[name(1, "a"), name(2, "orphan"), name(3, "c")]);
        sink.put_once(&children).await.unwrap();
        let partition = TopicPartition {
            topic: "t".into(),
            partition: 0,
        };
        let delivered = [(partition.clone(), 3)].into_iter().collect();
        assert_eq!(
            sink.task.pre_commit(&delivered).await.unwrap().get(&partition),
            Some(&0)
        );

        let parents = sink.rows("p", &names(), &[name(1, "a"), name(3, "c")]);
        sink.put_once(&parents).await.unwrap();
        assert_eq!(db.texts(ROWS).await, ["1 a"]);

        let reported = sink.idle_until(|sink| sink.reported().pop()).await;
        assert_eq!(reported.0, 1);
        assert_eq!(db.texts(ROWS).await, ["1 a", "3 c"]);
        assert_eq!(sink.task.pre_commit(&delivered).await.unwrap(), delivered);
    }
}

#[tokio::test]
async fn rows_of_a_batch_are_reordered_for_a_foreign_key_but_not_within_a_key() {
    for db in AnyDatabase::create_all().await {
        db.run(
            "CREATE TABLE p (id INT PRIMARY KEY, name TEXT); INSERT INTO p VALUES (3, 'old'); \
             CREATE TABLE t (id INT PRIMARY KEY, name TEXT, FOREIGN KEY (id) REFERENCES p (id)); \
             INSERT INTO t VALUES (3, 'old')",
        )
        .await;
        let entries = [NO_RETRIES, ("connection.foreign_keys", "on")];
        let mut sink = Sink::start(&db.url(), &[&UPSERT[..], &entries].concat()).await;

        // The parent of row 2 comes and goes before the row is tried again.
        let records = [
            sink.rows("t", &names(), &[name(1, "a"), name(2, "b"), name(1, "c")]),
            sink.rows("p", &names(), &[name(1, "a"), name(2, "b")]),
            sink.tombstones("p", &[2, 3]),
            sink.tombstones("t", &[2, 3]),
        ];
        sink.put(&records.concat()).await;

        assert_eq!(sink.reported(), []);
        assert_eq!(db.texts(ROWS).await, ["1 c"]);
        assert_eq!(db.texts("SELECT name FROM p").await, ["a"]);
    }
}

#[tokio::test]
async fn upsert_changes_only_the_row_with_its_key() {
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(9) UNIQUE); CREATE TABLE keyless (id INT, name TEXT)")
            .await;
        let mut sink = Sink::start(&db.url(), &[&UPSERT[..], &[NO_RETRIES]].concat()).await;

        let records = sink.rows(
            "t",
            &names(),
            &[name(1, "a"), name(2, "a"), name(3, "b"), name(3, "c")],
        );
        sink.put(&records).await;
        assert_eq!(db.texts(ROWS).await, ["1 a", "3 c"]);
        let reported = sink.reported();
        assert!(
            matches!(&reported[..], [(1, reason)] if !reason.contains("`upsert`")),
            "{reported:?}"
        );

        let records = sink.rows("keyless", &names(), &[name(1, "a")]);
        let error = sink.put_once(&records).await.unwrap_err();
        assert_ne!(error.kind(), ErrorKind::Retriable, "{}", Chain(&error));
    }
}

#[tokio::test]
async fn exhausted_sequence_or_missing_partition_fails_the_task_until_the_table_is_repaired() {
    let postgres = async || AnyDatabase::Postgres(Postgres::create().await);
    let mariadb = async || AnyDatabase::MariaDb(MariaDb::create_on_mariadb().await);
    for (db, setup, words, repair) in [
        (
            postgres().await,
            "CREATE SEQUENCE s MAXVALUE 2; CREATE TABLE t (id int, name text, n int DEFAULT nextval('s'))",
            "maximum value of sequence",
            "ALTER SEQUENCE s NO MAXVALUE",
        ),
        (
            postgres().await,
            "CREATE SEQUENCE s START 2147483647; CREATE TABLE t (id int, name text, n int DEFAULT nextval('s'))",
            "sequence of column \"n\"",
            "ALTER TABLE t ALTER n TYPE bigint",
        ),
        (
            mariadb().await,
            "CREATE TABLE t (id INT, name TEXT, n TINYINT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 127",
            "column 'n'",
            "ALTER TABLE t MODIFY n BIGINT AUTO_INCREMENT",
        ),
        (
            postgres().await,
            "CREATE TABLE t (id int, name text) PARTITION BY LIST (id); CREATE TABLE u PARTITION OF t FOR VALUES IN (1)",
            "no partition",
            "CREATE TABLE others PARTITION OF t DEFAULT",
        ),
        (
            mariadb().await,
            "CREATE TABLE t (id INT, name TEXT) PARTITION BY RANGE (id) (PARTITION u VALUES LESS THAN (2))",
            "no partition",
            "ALTER TABLE t ADD PARTITION (PARTITION others VALUES LESS THAN MAXVALUE)",
        ),
    ] {
        db.run(setup).await;
        let mut sink = Sink::start(
            &db.url(),
            &[NO_RETRIES, ("table.types", "TABLE,PARTITIONED TABLE")],
        )
        .await;
        let records = sink.rows("t", &names(), &[name(1, "a"), name(2, "b"), name(3, "c")]);

        crate::events::assert_fails(&mut sink, &records, &[words]).await;
        db.run(repair).await;
        sink.put(&records).await;

        assert_eq!(db.texts(ROWS).await, ["1 a", "2 b", "3 c"], "{setup}");
        assert_eq!(sink.reported(), [], "{setup}");
    }
}

#[tokio::test]
async fn number_that_is_too_large_is_not_blamed_on_the_tables_sequence() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id smallint, name text, n serial)").await;
    let mut sink = Sink::start(&db.url(), &[NO_RETRIES]).await;

    let records = sink.rows("t", &names(), &[name(1, "a"), name(70_000, "b")]);
    sink.put(&records).await;

    assert!(matches!(sink.reported()[..], [(1, _)]));
}

/// Writes the rows "a", `bad` and "c" to `t`, and returns why the second one was rejected.
async fn rejection(url: &str, bad: &str) -> String {
    let mut sink = Sink::start(
        url,
        &[NO_RETRIES, ("table.types", "TABLE,VIEW,PARTITIONED TABLE")],
    )
    .await;
    let records = sink.rows("t", &names(), &[name(1, "a"), name(2, bad), name(3, "c")]);
    sink.put(&records).await;
    match &sink.reported()[..] {
        [(1, reason)] => reason.clone(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn postgres_row_level_errors_reject_only_the_offending_record() {
    let table = "CREATE TABLE t (id int, name text)";
    let trigger = |body: &str| {
        format!(
            "{table}; CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$DECLARE x int; BEGIN IF new.id = 2 THEN \
             {body}; END IF; RETURN new; END$$; CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"
        )
    };
    let db = Postgres::create().await;
    for (setup, expected) in [
        (trigger("RAISE '%', new.name USING ERRCODE = 'U0001'"), "SQLSTATE U0001"),
        (trigger("RAISE insufficient_privilege"), "SQLSTATE 42501"),
        (trigger("SELECT 1 INTO STRICT x WHERE false"), "SQLSTATE P0002"),
        (
            format!("{table}; ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (id <> 2)"),
            "row security",
        ),
        (
            "CREATE TABLE u (id int, name text); CREATE VIEW t AS SELECT * FROM u WHERE id <> 2 WITH CHECK OPTION".to_owned(),
            "check option",
        ),
        ("CREATE TABLE t (id int, name tsvector)".to_owned(), "cannot be read"),
        (trigger("RAISE data_exception USING DETAIL = new.name"), "SQLSTATE 22000"),
        (trigger("RAISE invalid_escape_character"), "SQLSTATE 22019"),
        ("CREATE TABLE t (id int, name text, share int GENERATED ALWAYS AS (1 / (id - 2)) STORED)".to_owned(), "SQLSTATE 22012"),
    ] {
        db.run(&format!("DROP SCHEMA public CASCADE; CREATE SCHEMA public; {setup}")).await;
        let reason = rejection(&db.url(), "'secret").await;
        assert!(reason.contains(expected) && !reason.contains("secret"), "{reason}");
        assert_eq!(db.text("SELECT count(*)::text FROM t").await.unwrap(), "2", "{setup}");
    }
}

#[tokio::test]
async fn postgres_table_level_errors_are_not_reported_as_bad_records() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, name text)";
    let db = Postgres::create().await;
    for setup in [
        "CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, name text)".to_owned(),
        "CREATE TABLE t (id int, name text)".to_owned(),
        format!("{table}; REVOKE INSERT ON t FROM CURRENT_USER"),
        format!(
            "{table}; CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN DELETE FROM absent; END$$; \
             CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"
        ),
    ] {
        db.run(&format!(
            "DROP SCHEMA public CASCADE; CREATE SCHEMA public; {setup}"
        ))
        .await;
        let mut sink = Sink::start(&db.url(), &[UPSERT[0], UPSERT[1], NO_RETRIES]).await;
        let records = sink.rows("t", &names(), &[name(1, "a")]);
        let error = sink.put_once(&records).await.unwrap_err();
        assert!(
            matches!(error.kind(), ErrorKind::Config | ErrorKind::External),
            "{setup}: {}",
            Chain(&error)
        );
        assert_eq!(sink.reported(), [], "{setup}");
    }
}

#[tokio::test]
async fn delete_blocked_by_a_foreign_key_is_reported_with_the_cause() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE c (id int REFERENCES t)")
        .await;
    db.run("INSERT INTO t VALUES (1); INSERT INTO c VALUES (1)").await;
    let mut sink = Sink::start(&db.url(), &[&UPSERT[..], &[NO_RETRIES]].concat()).await;
    let records = sink.tombstones("t", &[1]);
    sink.put(&records).await;
    assert!(sink.reported()[0].1.contains("another row refers to it"));
}

#[tokio::test]
async fn a_deferred_foreign_key_stays_deferred_when_another_row_is_rejected() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name int REFERENCES t INITIALLY DEFERRED)")
        .await;
    let mut sink = Sink::start(&db.url(), &[NO_RETRIES]).await;
    for rows in [
        [name(1, "3"), name(2, "bad"), name(3, "3")],
        [name(4, "6"), name(5, "99"), name(6, "1")],
    ] {
        let records = sink.rows("t", &names(), &rows);
        sink.put(&records).await;
    }
    let written = db
        .text("SELECT string_agg(id::text, ',' ORDER BY id) FROM t")
        .await;
    assert_eq!(written.unwrap(), "1,3,4,6");
    assert!(matches!(sink.reported()[..], [(1, _), (4, _)]));
}

#[tokio::test]
async fn mariadb_row_level_errors_reject_only_the_offending_record() {
    let table = "CREATE TABLE t (id INT, name VARCHAR(3))";
    let signal = |condition: &str| {
        format!(
            "{table}; CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW IF NEW.id = 2 THEN SIGNAL {condition}; END IF"
        )
    };
    for (setup, bad, expected) in [
        (signal("SQLSTATE '45000' SET MYSQL_ERRNO = 1205"), "b", "trigger"),
        (signal("SQLSTATE 'U0001' SET MYSQL_ERRNO = 30001"), "b", "trigger"),
        (format!("{table} ENGINE = MyISAM"), "long", "longer"),
    ] {
        let db = MariaDb::create().await;
        db.run(&setup).await;
        let reason = rejection(&db.url(), bad).await;
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(
            db.text("SELECT GROUP_CONCAT(name) FROM t").await.unwrap(),
            "a,c",
            "{setup}"
        );
    }
}

#[tokio::test]
async fn tombstone_key_outside_the_column_charset_is_a_bad_record() {
    let db = MariaDb::create().await;
    db.run(
        "CREATE TABLE t (id VARCHAR(5) CHARACTER SET utf8mb3 PRIMARY KEY); INSERT INTO t VALUES ('a'), ('b')",
    )
    .await;
    let mut sink = Sink::start(&db.url(), &[&UPSERT[..], &[("pk.fields", "id")]].concat()).await;
    let mut records = sink.tombstones("t", &[0, 0, 0]);
    for (record, key) in records.iter_mut().zip(["a", "🦀", "b"]) {
        record.record.key_schema = Some(towpath_connect::Schema::required(towpath_connect::Type::String));
        record.record.key = key.into();
    }
    sink.put_once(&records).await.unwrap();
    assert!(matches!(sink.reported()[..], [(1, _)]));
    assert_eq!(db.number("SELECT COUNT(*) FROM t").await, Some(0));
}

#[tokio::test]
async fn a_null_for_a_required_column_is_rejected_without_strict_mode() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT, name TEXT NOT NULL)").await;
    let url = db.url_with("&sessionVariables=sql_mode=''&jdbcCompliantTruncation=false");
    let mut sink = Sink::start(&url, &[]).await;
    let records = sink.rows("t", &names(), &[name(1, "a"), vec![Value::Int32(2), Value::Null]]);
    sink.put(&records).await;
    assert!(matches!(sink.reported()[..], [(1, _)]));
}

#[tokio::test]
async fn mariadb_sink_works_with_statement_binlog_format() {
    let db = MariaDb::create().await;
    let mut sink = Sink::start(&db.url_with("&sessionVariables=binlog_format=STATEMENT"), &[]).await;
    let records = sink.rows("t", &names(), &[name(1, "a")]);
    sink.put_once(&records).await.unwrap();
    assert_eq!(db.number("SELECT COUNT(*) FROM t").await, Some(1));
}

#[tokio::test]
async fn sqlite_enforces_foreign_keys_only_on_request() {
    let db = Sqlite::create();
    db.run("CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE t (id INT REFERENCES p, name TEXT)");
    for (query, rejected) in [
        ("", 0),
        ("?foreign_keys=false", 0),
        ("?foreign_keys=true&journal_mode=wal", 1),
    ] {
        let mut sink = Sink::start(&(db.url() + query), &[NO_RETRIES]).await;
        let records = sink.rows("t", &names(), &[name(1, "orphan")]);
        sink.put(&records).await;
        assert_eq!(sink.reported().len(), rejected, "{query}");
        assert_eq!(
            db.folder.path().join("test.db-wal").exists(),
            rejected == 1,
            "{query}"
        );
        sink.stop().await;
    }
}

#[tokio::test]
async fn a_superseded_upsert_that_violates_a_check_is_reported() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text CHECK (name <> 'bad'))")
        .await;
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let records = sink.rows("t", &names(), &[name(1, "bad"), name(1, "good")]);
    sink.put(&records).await;
    assert_eq!(db.text(ROWS).await.unwrap(), "1 good");
    assert!(matches!(sink.reported()[..], [(0, _)]));
}

#[tokio::test]
async fn the_socket_timeout_applies_to_each_statement_and_not_to_the_batch() {
    let db = Postgres::create().await;
    db.run(
        "CREATE TABLE t (id int, name text); \
         CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.1); RETURN NEW; END'; \
         CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION slow()",
    )
    .await;
    let mut sink = Sink::start(&db.url(), &[("connection.socketTimeout", "3")]).await;
    let rows: Vec<_> = (0..40).map(|id| name(id, "a")).collect();
    let records = sink.rows("t", &names(), &rows);
    sink.put_once(&records).await.unwrap();
    assert_eq!(db.text("SELECT count(*)::text FROM t").await.unwrap(), "40");
}

#[tokio::test]
async fn foreign_key_violation_does_not_duplicate_rows_in_a_myisam_table() {
    let db = MariaDb::create().await;
    db.run(
        "CREATE TABLE t (id INT, name TEXT) ENGINE=MyISAM; CREATE TABLE p (id INT PRIMARY KEY); \
         CREATE TABLE c (id INT, name TEXT, FOREIGN KEY (id) REFERENCES p (id))",
    )
    .await;
    let mut sink = Sink::start(&db.url(), &[("retry.backoff.ms", "0")]).await;
    let mut records = sink.rows("t", &names(), &[name(1, "a")]);
    records.extend(sink.rows("c", &names(), &[name(2, "orphan")]));
    sink.put(&records).await;
    assert_eq!(db.number("SELECT COUNT(*) FROM t").await, Some(1));
    assert_eq!(sink.reported().len(), 1);
}
