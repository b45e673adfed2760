//! Copies into PostgreSQL through PgBouncer.

use towpath_testkit::{Service, Services};

use super::{Pipeline, Postgres, await_verdict};

/// Enough rows for a `COPY`, and for index builds on the second connection.
const TABLE: &str = "CREATE TABLE orders (id int PRIMARY KEY, note text); \
    INSERT INTO orders SELECT n, 'note ' || n FROM generate_series(1, 120000) n";
/// Makes the first index build outlast the pooler's `idle_transaction_timeout`. Its row in `finished` shows that it
/// has committed.
const SLOW_BUILD: &str = "CREATE SCHEMA test; CREATE SEQUENCE test.builds; CREATE TABLE test.finished (); \
    CREATE FUNCTION test.slow() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN \
    IF nextval('test.builds') = 1 THEN PERFORM pg_sleep(8); INSERT INTO test.finished DEFAULT VALUES; END IF; END $$; \
    CREATE EVENT TRIGGER slow ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION test.slow(); \
    GRANT USAGE ON SCHEMA test TO app; GRANT SELECT ON test.finished TO app";

#[tokio::test(flavor = "multi_thread")]
async fn copy_loads_indexes_and_resyncs_with_transaction_and_session_pooling() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::PgBouncer])
        .await
        .unwrap();
    let pipeline = Pipeline::prepare(&services, Vec::new(), TABLE).await;
    let by_session = Postgres::create(&services, "by_session").await;
    let name = pipeline.name.clone();
    let mut command = vec![
        "replicate".to_owned(),
        name.clone(),
        "--ordered".to_owned(),
        "--wait".to_owned(),
    ];
    command.push(format!("--from={}", pipeline.from));
    let pooler = services.pgbouncer();
    for (user, copy) in [("app", &pipeline.copy), ("postgres", &by_session)] {
        copy.run_as("postgres", SLOW_BUILD).await;
        copy.run_as(
            "postgres",
            "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app",
        )
        .await;
        command.push(format!(
            "--to=postgresql://{user}:{}@{}:{}/{}",
            pooler.password, pooler.host, pooler.port, copy.name
        ));
    }
    pipeline
        .kcctl(&Vec::from_iter(command.iter().map(String::as_str)))
        .await;

    let changes = "CREATE INDEX by_note ON orders (note); UPDATE orders SET note = NULL WHERE id < 10";
    pipeline.source.run(changes).await;
    pipeline.kcctl(&["resync", &name, "--wait"]).await;
    pipeline.kcctl(&["verify", &name]).await;

    await_verdict(&pipeline.cluster, &pipeline.sink_name, "healthy").await;
    for copy in [&pipeline.copy, &by_session] {
        let state =
            "SELECT count(note), to_regclass('by_note'), (SELECT count(*) FROM test.finished) FROM orders";
        assert_eq!(copy.sql(state).await.trim(), "119991|by_note|1");
    }
    pipeline.kcctl(&["delete", "pipeline", &name, "--yes"]).await;
}
