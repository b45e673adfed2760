//! Tests the source of an ordered copy: its loads, its advice and its recovery.

mod conditions;
pub(crate) mod follower;
mod loads;
mod scans;
mod schemas;
mod upgrades;

use serde_json::json;
use towpath_connect::copy::LoadState;
use towpath_connect::source::SourceActivity;
use towpath_connect::{OffsetMap, Severity};
use towpath_testkit::link::Link;
use towpath_testkit::{Service, Services};

use self::follower::Follower;
use crate::support::{Database, connect, connector, printed_sql};

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (v int); ALTER TABLE u REPLICA IDENTITY FULL; \
    INSERT INTO t VALUES (1, 1), (2, 2); INSERT INTO u VALUES (1), (1)";

/// Does what the leader does for `kcctl resync`.
async fn resync(
    follower: &mut Follower,
    database: &mut Database,
    id: u64,
    tables: &[&str],
) -> towpath_connect::Result<()> {
    let signals = json!([{"id": "resync", "type": "resync", "data": {"tables": tables, "request": id}}]);
    let offset = follower
        .offset
        .clone()
        .map(|offset| offset.with("towpath_signals", signals.to_string().as_str()));
    let altered = [(Some(OffsetMap::new().with("server", "db")), offset.clone())];
    connector().alter_offsets(&database.config, &altered).await?;
    follower.offset = offset;
    follower.restart(database).await;
    follower.assert_equal(database).await;
    Ok(())
}

fn loads(follower: &mut Follower) -> [u32; 2] {
    ["t", "u"].map(|name| follower.replica(name).loads)
}

#[tokio::test]
async fn load_has_concurrent_changes_once_and_gives_way_to_the_application() {
    let mut database = Database::create(&format!(
        "{TABLES}; INSERT INTO u SELECT n / 2 FROM generate_series(1, 3000) n"
    ))
    .await;
    database.set(&[("copy.record.max.bytes", "1024")]);
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    // One transaction is open when the snapshot is taken, and a locked table delays no other.
    let mut other = connect(&database.config).await;
    other
        .query("BEGIN; LOCK t; INSERT INTO u VALUES (7), (7)")
        .await
        .unwrap();
    follower
        .replicas
        .values_mut()
        .for_each(|replica| replica.load = LoadState::Wanted);
    follower
        .until(|follower| follower.replica("u").load == LoadState::Receiving)
        .await;
    assert_eq!(follower.replica("t").load, LoadState::Wanted);
    other.query("COMMIT").await.unwrap();
    database
        .sql("DELETE FROM u WHERE v = 1400; UPDATE u SET v = 0 WHERE v = 7; UPDATE t SET id = 3 WHERE id = 1")
        .await;
    follower.assert_equal(&mut database).await;
    assert_eq!(loads(&mut follower), [2, 2]);

    // The task is not polled while the statement waits for its lock.
    follower.replica("u").load = LoadState::Wanted;
    follower
        .until(|follower| follower.replica("u").load == LoadState::Receiving)
        .await;
    database
        .sql("SET LOCAL lock_timeout = '60s'; ALTER TABLE u ALTER v TYPE int8 USING v + 1")
        .await;
    follower.assert_equal(&mut database).await;
}

#[tokio::test]
async fn withheld_tables_stay_writable_and_resume_after_the_printed_fixes() {
    let mut database = Database::create(
        "CREATE TABLE keyless (id int); CREATE UNLOGGED TABLE scratch (id int PRIMARY KEY); CREATE TABLE hidden (id int PRIMARY KEY); \
         ALTER TABLE hidden ENABLE ROW LEVEL SECURITY; CREATE SCHEMA s; CREATE TABLE s.denied (id int PRIMARY KEY); \
         CREATE TABLE filtered (id int PRIMARY KEY); CREATE TABLE surplus (id int PRIMARY KEY); \
         CREATE UNLOGGED TABLE peer (id int PRIMARY KEY REFERENCES scratch); ALTER TABLE scratch ADD peer int REFERENCES peer; \
         CREATE PUBLICATION dbz_publication FOR TABLE hidden, s.denied, surplus",
    )
    .await;
    if database.version() >= 150_000 {
        database
            .sql("ALTER PUBLICATION dbz_publication ADD TABLE filtered WHERE (id > 100)")
            .await;
    }
    database.use_own_role().await;
    database
        .sql("GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC")
        .await;
    database.set(&[("table.exclude.list", "public.surplus,public.peer")]);
    let names = ["keyless", "scratch", "hidden", "s.denied", "filtered"];
    let writes = names
        .map(|name| format!("INSERT INTO {name} VALUES (1); UPDATE {name} SET id = id * -2;"))
        .concat();
    let mut follower = Follower::start(&mut database).await;
    for expected in [5, 0] {
        database.sql(&writes).await;
        follower.catch_up(&mut database).await;
        let mut findings = follower.task().findings();
        findings.retain(|finding| finding.severity > Severity::Notice);
        assert_eq!(findings.len(), expected, "{findings:?}");
        for finding in &findings {
            database.sql(printed_sql(&finding.fix)[0]).await;
        }
    }
    database.sql(&writes).await;
    follower.assert_equal(&mut database).await;
    assert_eq!(
        database
            .sql("SELECT count(*) FROM pg_constraint WHERE contype = 'f'")
            .await,
        ["2"]
    );
}

#[tokio::test]
async fn any_transaction_may_have_changed_a_table_that_left_the_publication() {
    let mut database = Database::create(TABLES).await;
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;

    database.sql("ALTER TABLE t DROP CONSTRAINT t_pkey").await;
    follower.catch_up(&mut database).await;
    let before = follower.replica("t").skips;
    database
        .sql("UPDATE t SET v = v - 1; UPDATE u SET v = v + 1")
        .await;
    follower.catch_up(&mut database).await;

    assert_eq!(follower.replica("t").skips, before + 1);
    assert_eq!(follower.replica("u").skips, 0);
}

#[tokio::test]
async fn transaction_names_the_table_that_it_rewrites_or_replaces() {
    let mut database = Database::create(TABLES).await;
    database
        .sql("CREATE TABLE spare (LIKE t INCLUDING ALL); CREATE TABLE other (LIKE t INCLUDING ALL)")
        .await;
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;

    for (ddl, is_named) in [
        ("CREATE TEMPORARY TABLE scratch ON COMMIT DROP AS TABLE t", false),
        ("ALTER TABLE t ALTER v TYPE bigint USING v + 1", true),
        ("DROP TABLE t; ALTER TABLE spare RENAME TO t", true),
        ("ALTER TABLE t RENAME TO old; ALTER TABLE other RENAME TO t", true),
        (
            "CREATE TABLE new (LIKE t INCLUDING ALL); DROP TABLE t; ALTER TABLE new RENAME TO t",
            true,
        ),
    ] {
        database.sql(&format!("UPDATE u SET v = v - 1; {ddl}")).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("t").skips > 0, is_named, "{ddl}");
        assert_eq!(follower.replica("u").skips, 0, "{ddl}");
    }
}

#[tokio::test]
async fn source_replays_without_loads_and_reloads_after_a_lost_slot_or_publication() {
    let mut database = Database::create(TABLES).await;
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    let stored = follower.offset.clone();
    database
        .sql("INSERT INTO u VALUES (1); ALTER TABLE u ADD w int DEFAULT 4; UPDATE u SET v = 2")
        .await;
    follower.assert_equal(&mut database).await;
    follower.offset = stored;
    follower.restart(&mut database).await;
    database.slot("pg_terminate_backend(active_pid)").await;
    database.sql("INSERT INTO u VALUES (3)").await;
    follower.assert_equal(&mut database).await;
    assert_eq!(loads(&mut follower), [1, 1]);

    database.sql("DROP PUBLICATION dbz_publication").await;
    database.sql("DELETE FROM t WHERE id = 1").await;
    follower.assert_equal(&mut database).await;

    // A scheduled run ends only after the loads.
    follower.kill();
    database.drop_slot().await;
    database.sql("DELETE FROM t").await;
    follower.run = Some(1);
    follower.restart(&mut database).await;
    follower
        .until(|follower| follower.task().activity() == SourceActivity::CaughtUp { run: 1 })
        .await;
    assert_eq!(
        (loads(&mut follower), follower.replica("t").rows.len()),
        ([3, 3], 0)
    );
}

#[tokio::test]
async fn frozen_connection_times_out_during_a_catalog_check() {
    let services = Services::require(&[Service::Postgres, Service::Toxiproxy])
        .await
        .unwrap();
    let mut database = Database::on(services, TABLES).await;
    let server = database.services.postgres();
    let link = Link::to(&format!("{}:{}", server.host, server.port), &database.services)
        .await
        .unwrap();
    let port = link.address.rsplit(':').next().unwrap();
    database.set(&[("database.port", port), ("replication.timeout.ms", "3000")]);
    let mut follower = Follower::start(&mut database).await;
    follower.assert_equal(&mut database).await;
    link.freeze().await.unwrap();
    database.sql("INSERT INTO u VALUES (3)").await;
    let error = loop {
        if let Err(error) = follower.poll().await {
            break error;
        }
    };
    assert!(error.message().contains("`replication.timeout.ms`"), "{error}");
    link.thaw().await.unwrap();
    follower.assert_equal(&mut database).await;
}

#[tokio::test]
async fn restored_or_replaced_database_holds_the_source_until_a_resync() {
    let mut database = Database::create(TABLES).await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    let error = resync(&mut follower, &mut database, 1, &["public.typo"])
        .await
        .unwrap_err();
    assert!(error.message().contains("public.typo"), "{error}");
    resync(&mut follower, &mut database, 1, &["public.u"])
        .await
        .unwrap();
    assert_eq!(
        (
            loads(&mut follower),
            follower.start.request,
            follower.start.resync
        ),
        ([1, 2], 1, 0)
    );

    // The server has lost only a part of the log without changes.
    let ahead = follower.offset.clone().unwrap().with("position", i64::MAX);
    follower.offset = Some(ahead.clone());
    follower.restart(&mut database).await;
    follower.assert_equal(&mut database).await;

    for (id, offset) in [
        (2, ahead.clone().with("changed", i64::MAX)),
        (3, ahead.with("origin", "1/1")),
        // An offset of the default format.
        (4, OffsetMap::new().with("lsn", i64::MAX)),
    ] {
        let run = offset.get_long("run");
        follower.offset = Some(offset);
        follower.restart(&mut database).await;
        follower.poll().await.unwrap();
        let (finding, offset) = (
            follower.task().findings().remove(0),
            follower.offset.as_ref().unwrap(),
        );
        assert!(
            finding.severity == Severity::Failing && finding.fix.contains("`kcctl resync shop`"),
            "{finding}"
        );
        assert_eq!(
            (offset.get_long("run"), offset.get("gap").is_some()),
            (run, id == 2)
        );

        resync(&mut follower, &mut database, id, &[]).await.unwrap();
        assert_eq!(
            (follower.start.resync, follower.task().findings()),
            (id, Vec::new())
        );
    }
    assert_eq!(loads(&mut follower), [5, 6]);
}

#[tokio::test]
async fn validation_lists_the_collations_and_the_extensions_of_indexes() {
    let mut database = Database::create(
        "CREATE EXTENSION pg_trgm; CREATE EXTENSION btree_gin; CREATE EXTENSION fuzzystrmatch; CREATE EXTENSION ltree; \
         CREATE COLLATION a (locale = 'C'); CREATE COLLATION b FROM a; CREATE COLLATION c FROM a; \
         CREATE DOMAIN d AS text COLLATE c; CREATE TABLE t (id int PRIMARY KEY, v text COLLATE a, w d); \
         CREATE INDEX ON t USING gin (id, v gin_trgm_ops); CREATE INDEX ON t (soundex(v), v COLLATE b)",
    )
    .await;
    database.set(&[("copy.ordered", "true")]);
    let connector = connector();
    let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(&database.config);
    connector.validate(&database.config, &mut results).await;
    let recommended = std::collections::BTreeMap::from_iter(connector.recommended_values());
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    let target = &parse(&recommended["copy.ordered"][0])["target"];
    let found = parse(target["copy.check.dependencies"].as_str().unwrap());
    assert_eq!(
        found["extensions"],
        json!(["btree_gin", "fuzzystrmatch", "pg_trgm"])
    );
    assert_eq!(found["collations"], json!(["public.a", "public.b", "public.c"]));
}
