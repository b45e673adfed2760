//! Switches a pipeline from the default format while its source is written and its copy is read.

use towpath_testkit::{Service, Services};

use super::{Pipeline, Postgres};

/// The default format stores the enum as text, so the switch changes that column's type.
const TABLES: &str = r#"
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE articles (id serial PRIMARY KEY, title varchar(20), price numeric(10,2), seen timestamptz(3));
    INSERT INTO articles (title) SELECT 'Article ' || n FROM generate_series(1, 500) n;
    CREATE TABLE "Größe" (id int PRIMARY KEY, mood mood DEFAULT 'glad', votes int);
    INSERT INTO "Größe" VALUES (1, 'sad', 0);
    CREATE TABLE empty (id int PRIMARY KEY)"#;
const WRITE: &str = r#"INSERT INTO articles (seen) VALUES (now()); UPDATE "Größe" SET votes = votes + 1;
    DELETE FROM articles WHERE id = (SELECT min(id) FROM articles)"#;
const READ: &str = r#"ASSERT (SELECT count(*) FROM mine) >= 500 AND EXISTS (SELECT FROM "Größe")"#;

/// Commits the statements repeatedly, until the database has the schema `done`.
async fn repeat(database: &Postgres<'_>, statements: &str) {
    let sql = format!(
        "DO $$ BEGIN WHILE to_regnamespace('done') IS NULL AND now() < statement_timestamp() + '3 min' LOOP \
         {statements}; COMMIT; PERFORM pg_sleep(0.005); END LOOP; END $$"
    );
    database.run(&sql).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipeline_switches_to_ordered_and_changes_tables_while_its_copy_is_read() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::prepare(&services, Vec::new(), TABLES).await;
    let Pipeline {
        name,
        from,
        source,
        copy,
        ..
    } = &pipeline;
    pipeline
        .kcctl(&[
            "replicate",
            name,
            "--from",
            from,
            "--to",
            &copy.url(),
            "--topic-per-table",
            "--tasks=2",
            "--wait",
        ])
        .await;
    copy.run("CREATE VIEW mine AS SELECT * FROM articles").await;

    let changes = async {
        for change in ["--ordered", "--remove-tables=articles", "--add-tables=articles"] {
            pipeline
                .kcctl(&["patch", "pipeline", name, change, "--wait"])
                .await;
        }
        for database in [source, copy] {
            database.run("CREATE SCHEMA done").await;
        }
    };
    tokio::join!(repeat(source, WRITE), repeat(copy, READ), changes);

    copy.run("DROP TABLE towpath_offsets").await;
    pipeline.await_equal().await;
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
    assert_eq!(source.sql(slots).await.trim(), "1");
    pipeline.finish().await;
}
