//! Tests that rows are only ever decoded with the definition that their table had, whatever happens to DDL or the history.

use towpath_mysql_wire::Flavor;

use crate::support::{Database, TABLE, advised_setting, flavors, lines};

/// Adds a column to a table that has the column `v`, with a statement whose second clause the connector cannot apply.
fn half_understood(flavor: Flavor, table: &str, column: &str) -> String {
    let add = format!("ALTER TABLE {table} ADD {column} int");
    match flavor {
        // The parser does not know ODBC's escapes.
        Flavor::MariaDb => format!("{add}, ALTER v SET DEFAULT {{x NULL}}"),
        Flavor::MySql => {
            format!(
                "SET sql_log_bin = 0; ALTER TABLE {table} ADD unseen int; SET sql_log_bin = 1; {add}, DROP unseen"
            )
        }
    }
}

#[tokio::test]
async fn ddl_on_uncaptured_objects_does_not_stop_the_stream() {
    for flavor in flavors().await {
        let mut database =
            Database::create(flavor, &format!("{TABLE}; CREATE TABLE u (id int, v int)")).await;
        database.set(&[("table.include.list", "@.t")]);
        let mut task = database.start_streaming().await;
        let sql = format!(
            "{}; INSERT INTO u (id) VALUES (1); ALTER TABLE u ADD x int; \
             CREATE PROCEDURE p() BEGIN DROP TABLE t;CREATE TABLE t (other text);END; \
             CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.v = 7; CREATE VIEW w AS SELECT id FROM t; \
             CREATE EVENT e ON SCHEDULE EVERY 1 DAY DISABLE DO ALTER TABLE t DROP v; ANALYZE TABLE t; \
             INSERT INTO t VALUES (1, 0)",
            half_understood(flavor, "u", "w")
        );
        assert_eq!(database.changes(&mut task, &sql).await, [r#"t c {"id":1,"v":7}"#]);
    }
}

#[tokio::test]
async fn partially_parsed_alter_is_never_applied() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        let mut task = database.start_streaming().await;
        // The table has not changed since, so the server's definition is the right one.
        let alter = |column| half_understood(flavor, "t", column);
        let sql = format!("{}; INSERT INTO t (id, w) VALUES (1, 5)", alter("w"));
        let changes = database.changes(&mut task, &sql).await;
        assert_eq!(changes, [r#"t c {"id":1,"v":null,"w":5}"#]);

        let offset = task.offset.clone();
        task.stop().await;
        let sql = format!(
            "{}; INSERT INTO t (id) VALUES (2); ALTER TABLE t CHANGE x y int",
            alter("x")
        );
        database.sql(&sql).await;
        let message = database.failure(offset).await;
        let table = format!("{}.t", database.name);
        assert!(
            message.contains(&table) && message.contains("CHANGE x y"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn deleted_history_is_rebuilt_if_the_table_schema_is_unchanged() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{TABLE}; CREATE TABLE u (id int)")).await;
        let offset = database.start_streaming().await.offset;
        database.history.delete();
        database
            .sql("INSERT INTO t VALUES (1, 0); ALTER TABLE u ADD w int; INSERT INTO u VALUES (2, 0)")
            .await;
        let mut task = database.start(offset.clone()).await;
        let expected = [r#"t c {"id":1,"v":0}"#, r#"u c {"id":2,"w":0}"#];
        assert_eq!(lines(&database.catch_up(&mut task).await), expected);
        task.stop().await;

        // Only the rebuilt history still knows the old name of the column.
        database.sql("ALTER TABLE t CHANGE v renamed int").await;
        let mut task = database.start(offset).await;
        assert_eq!(lines(&database.catch_up(&mut task).await), expected);
    }
}

#[tokio::test]
async fn table_altered_after_history_loss_is_named_in_the_error() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{TABLE}; CREATE TABLE u (id int)")).await;
        let offset = database.start_streaming().await.offset;
        database.history.delete();
        let sql = "INSERT INTO t VALUES (1, 0); INSERT INTO u VALUES (1); ALTER TABLE t MODIFY v int FIRST; \
                   INSERT INTO t (id, v) VALUES (2, 0)";
        database.sql(sql).await;
        let message = database.failure(offset.clone()).await;
        let table = format!("{}.t", database.name);
        assert!(
            message.contains(&table) && message.contains("MODIFY v int FIRST"),
            "{message}"
        );

        // The advice of the error skips only the rows that cannot be decoded.
        assert!(
            message.contains("`inconsistent.schema.handling.mode=warn`"),
            "{message}"
        );
        database.set(&[("inconsistent.schema.handling.mode", "warn")]);
        let mut task = database.start(offset).await;
        let expected = [r#"u c {"id":1}"#, r#"t c {"v":0,"id":2}"#];
        assert_eq!(lines(&database.catch_up(&mut task).await), expected);
    }
}

#[tokio::test]
async fn table_swapped_in_by_an_online_schema_change_has_the_new_columns() {
    for (flavor, only_captured) in flavors()
        .await
        .into_iter()
        .flat_map(|flavor| [(flavor, "false"), (flavor, "true")])
    {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[
            ("table.include.list", "@.t"),
            (
                "schema.history.internal.store.only.captured.tables.ddl",
                only_captured,
            ),
        ]);
        let mut task = database.start_streaming().await;
        let sql = "create /* gh-ost */ table `@`.`_t_gho` like `@`.`t`; \
                   alter /* gh-ost */ table `@`.`_t_gho` add column w int default 5; \
                   INSERT INTO t VALUES (1, 0); INSERT INTO _t_gho (id, v) SELECT * FROM t";
        assert_eq!(database.changes(&mut task, sql).await, [r#"t c {"id":1,"v":0}"#]);
        let offset = task.offset.clone();
        task.stop().await;
        let mut task = database.start(offset).await;
        let sql = "rename /* gh-ost */ table `@`.`t` to `@`.`_t_del`, `@`.`_t_gho` to `@`.`t`; \
                   UPDATE t SET v = 1; drop /* gh-ost */ table if exists `@`.`_t_del`";
        assert_eq!(
            database.changes(&mut task, sql).await,
            [r#"t u {"id":1,"v":1,"w":5}"#]
        );
    }
}

#[tokio::test]
async fn schema_mismatch_fails_the_task_until_the_history_is_rebuilt() {
    for flavor in flavors().await {
        for (alter, row) in [
            ("ADD w int", r#"t c {"id":1,"v":2,"w":null}"#),
            ("MODIFY v varchar(5)", r#"t c {"id":1,"v":"2"}"#),
        ] {
            let mut database = Database::create(flavor, TABLE).await;
            let offset = database.start_streaming().await.offset;
            let sql = format!(
                "SET sql_log_bin = 0; ALTER TABLE t {alter}; SET sql_log_bin = 1; INSERT INTO t (id, v) VALUES (1, 2)"
            );
            database.sql(&sql).await;
            let message = database.failure(offset.clone()).await;
            let table = format!("{}.t", database.name);
            assert!(
                message.contains(&table) && message.contains("`sql_log_bin=0`"),
                "{message}"
            );
            database.history.delete();
            let mut task = database.start(offset).await;
            assert_eq!(lines(&database.catch_up(&mut task).await), [row]);
        }
    }
}

#[tokio::test]
async fn a_table_inherits_the_character_set_of_a_database_that_was_empty_in_the_snapshot() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, "ALTER DATABASE @ CHARACTER SET latin1").await;
        let mut task = database.start_streaming().await;
        let sql = "CREATE TABLE t (v text); INSERT INTO t VALUES ('größe')";
        assert_eq!(database.changes(&mut task, sql).await, [r#"t c {"v":"größe"}"#]);
    }
}

#[tokio::test]
async fn logged_character_sets_are_used_and_another_signedness_fails_the_task() {
    let create = "CREATE TABLE t (d decimal(3,1), a text, b blob, e enum('x'), v varchar(9), n int, y year, u int unsigned)";
    let unlogged = |clause| format!("SET sql_log_bin = 0; ALTER TABLE t {clause}; SET sql_log_bin = 1");
    for flavor in flavors().await {
        let mut database = Database::create(flavor, create).await;
        let mut task = database.start_streaming().await;
        database
            .sql(&unlogged("MODIFY v varchar(9) CHARACTER SET latin1"))
            .await;
        database
            .assert_inserts(&mut task, "INSERT INTO t (a, v, u) VALUES ('é', 'café', 1)")
            .await;
        let offset = task.offset.clone();
        task.stop().await;
        database.sql(&unlogged("MODIFY n int unsigned")).await;
        database.sql("INSERT INTO t (n) VALUES (3000000000)").await;
        let message = database.failure(offset).await;
        assert!(
            message.contains("another type than INT for the column `n`"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn text_in_a_binary_table_is_streamed_as_bytes() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, "").await;
        let mut task = database.start_streaming().await;
        let sql = "CREATE TABLE t (v varchar(9) PRIMARY KEY, c char(4), l tinytext) DEFAULT CHARSET = binary; \
                   INSERT INTO t VALUES ('Zürich', 'é', 'ß')";
        database.assert_inserts(&mut task, sql).await;
    }
}

#[tokio::test]
async fn boolean_with_another_number_fails_the_task_unless_it_is_an_integer() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, "").await;
        let offset = database.start_streaming().await.offset;
        database
            .sql("CREATE TABLE t (b bool DEFAULT 0); INSERT INTO t VALUES (2)")
            .await;
        let message = database.failure(offset.clone()).await;
        assert!(
            message.contains(".t.b") && message.contains("`boolean.handling.mode=tinyint`"),
            "{message}"
        );
        database.set(&[advised_setting(&message)]);
        let mut task = database.start(offset).await;
        database.assert_inserts(&mut task, "").await;
    }
}

#[tokio::test]
async fn zero_date_fails_the_task_unless_it_is_text_or_replaced() {
    let create = "SET sql_mode = ''; CREATE TABLE t (a date NOT NULL DEFAULT '0000-00-00', b date, y year)";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, create).await;
        let mut task = database.start_streaming().await;
        let harmless = "INSERT INTO t VALUES ('1970-01-02', '0000-00-00', 2024)";
        assert_eq!(
            database.changes(&mut task, harmless).await,
            [r#"t c {"a":1,"b":null,"y":2024}"#]
        );
        let offset = task.offset.clone();
        task.stop().await;

        database
            .sql("INSERT INTO t (b, y) VALUES ('1985-06-00', 0)")
            .await;
        let message = database.failure(offset.clone()).await;
        assert!(
            message.contains(".t.a") && message.contains("`lossy.type.handling.mode=string`"),
            "{message}"
        );

        for (lossy, on_failure, expected) in [
            (
                "string",
                "fail",
                r#"t c {"a":"0000-00-00","b":"1985-06-00","y":0}"#,
            ),
            ("convert", "warn", r#"t c {"a":0,"b":null,"y":1900}"#),
        ] {
            database.set(&[
                ("lossy.type.handling.mode", lossy),
                ("event.converting.failure.handling.mode", on_failure),
            ]);
            let mut task = database.start(offset.clone()).await;
            assert_eq!(lines(&database.catch_up(&mut task).await), [expected]);
            task.stop().await;
        }
    }
}

#[tokio::test]
async fn text_stays_intact_if_the_logged_character_set_is_binary() {
    for flavor in flavors().await {
        let mut database =
            Database::create(flavor, "CREATE TABLE t (v varchar(9) CHARACTER SET utf8mb4)").await;
        let mut task = database.start_streaming().await;
        let sql = "SET sql_log_bin = 0; ALTER TABLE t MODIFY v varbinary(36); SET sql_log_bin = 1; \
                   INSERT INTO t VALUES ('Zürich')";
        assert_eq!(database.changes(&mut task, sql).await, [r#"t c {"v":"Zürich"}"#]);
    }
}

#[tokio::test]
async fn conditional_copy_of_a_myisam_table_defines_the_table() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, "CREATE TABLE m (id int) ENGINE = MyISAM").await;
        let offset = database.start_streaming().await.offset;
        database
            .sql("CREATE TABLE IF NOT EXISTS t LIKE m; INSERT INTO t VALUES (1); DROP TABLE t")
            .await;
        let mut task = database.start(offset).await;
        assert_eq!(lines(&database.catch_up(&mut task).await), [r#"t c {"id":1}"#]);
    }
}
