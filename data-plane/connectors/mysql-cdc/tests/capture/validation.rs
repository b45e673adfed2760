//! Tests validation against real servers: what is an error, what is a warning, and that the suggested SQL works.

mod hosted;

use std::sync::Arc;

use towpath_connect::{ConfigMap, FindingKind, Severity};
use towpath_mysql_wire::{Connection, Flavor};
use towpath_testkit::cdc::has_finding;
use towpath_testkit::services::Database as Address;
use towpath_testkit::{Service, Services, wait_until};

use crate::support::{
    DEADLINE, Database, TABLE, advised_setting, connector, flavors, has_mysql, lines, plugin, root,
};

/// Validates with the class for `flavor`. Returns each finding as `error KEY: MESSAGE` or `warning KEY: MESSAGE`.
async fn all_findings(flavor: Flavor, config: &ConfigMap) -> Vec<String> {
    let definition = (plugin(flavor).config_def)();
    let mut results = definition.validate(config);
    let mut warnings = connector(flavor)
        .validate_with_warnings(config, &mut results)
        .await;
    warnings.extend(definition.warnings(config));
    let errors = results.iter().flat_map(|result| {
        let errors = result.errors.iter();
        errors.map(|error| format!("error {}: {error}", result.name))
    });
    let warnings = warnings
        .iter()
        .map(|warning| format!("warning {}: {}", warning.key, warning.message));
    errors.chain(warnings).collect()
}

/// Omits the finding that depends on whether another test has used XA.
pub(crate) async fn findings(flavor: Flavor, config: &ConfigMap) -> Vec<String> {
    let mut found = all_findings(flavor, config).await;
    found.retain(|finding| !finding.contains("XA_RECOVER_ADMIN"));
    found
}

/// Asserts that there is one finding for each pair, which starts with its first text and contains its second.
fn assert_match(found: &[String], expected: &[(&str, &str)]) {
    let fits = |(finding, (start, part)): (&String, &(&str, &str))| {
        finding.starts_with(start) && finding.contains(part)
    };
    assert!(
        found.len() == expected.len() && found.iter().zip(expected).all(fits),
        "{found:#?}"
    );
}

#[tokio::test]
async fn auto_backfill_rejects_unusable_keys_and_warns_about_cascades() {
    let tables = "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE k (n int UNIQUE); CREATE TABLE f (n float PRIMARY KEY); \
        CREATE TABLE c (id int PRIMARY KEY, p int unsigned, q int, FOREIGN KEY (q) REFERENCES p (id) ON DELETE SET NULL); \
        CREATE TABLE r (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id))";
    for flavor in flavors().await {
        let mut database = crate::auto_backfill::database(flavor, tables).await;
        let mut expected = vec![
            (
                "error table.include.list",
                ".f cannot be copied: it cannot be read in ranges",
            ),
            ("error table.include.list", ".k cannot be copied: it has no key"),
        ];
        let logs_cascades =
            "SHOW VARIABLES WHERE variable_name = 'innodb_native_foreign_keys' AND value = 'OFF'";
        if database.sql(logs_cascades).await.is_empty() {
            expected.push(("warning table.include.list", ".c; the verdict"));
        }
        if flavor == Flavor::MariaDb {
            database
                .sql("CREATE TABLE v (id int PRIMARY KEY) WITH SYSTEM VERSIONING")
                .await;
            expected.insert(
                0,
                (
                    "error table.include.list",
                    ".v cannot be copied: it has system versioning",
                ),
            );
        }
        database.assert_findings(&expected).await;

        // These settings could redirect the worker's login.
        database.set(&[(
            "schema.history.internal.producer.bootstrap.servers",
            "memory:9092",
        )]);
        let expected = (
            "error schema.history.internal.kafka.bootstrap.servers",
            "must be set",
        );
        database.assert_findings(&[expected]).await;
    }
}

#[tokio::test]
async fn schema_history_needs_one_reachable_broker() {
    const BROKERS: &str = "schema.history.internal.kafka.bootstrap.servers";
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    let open = database.config.get(BROKERS).unwrap().to_owned();
    let closed = format!("127.0.0.1:{}", towpath_testkit::free_port().unwrap());
    for (brokers, is_rejected) in [(format!("{closed},{open}"), false), (closed, true)] {
        database.set(&[(BROKERS, &brokers)]);
        let found = findings(database.flavor, &database.config).await;
        let error = format!("error {BROKERS}: cannot connect to any broker");
        assert_eq!(
            found.iter().any(|finding| finding.starts_with(&error)),
            is_rejected,
            "{found:#?}"
        );
    }
}

impl Database {
    async fn assert_findings(&self, expected: &[(&str, &str)]) -> Vec<String> {
        let found = findings(self.flavor, &self.config).await;
        assert_match(&found, expected);
        found
    }

    /// Asserts the findings, and runs the SQL of each.
    async fn follow_advice(&mut self, expected: &[(&str, &str)]) {
        for finding in self.assert_findings(expected).await {
            self.run_advised_sql(&finding).await;
        }
    }
}

#[tokio::test]
async fn each_missing_privilege_is_reported_with_a_grant_that_fixes_it() {
    for flavor in flavors().await {
        let sql = format!("{TABLE}; CREATE USER @ IDENTIFIED BY 'secret'; GRANT INSERT ON t TO @");
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[("database.user", "@"), ("snapshot.locking.mode", "minimal")]);
        let expected = [
            ("error database.user", "REPLICATION CLIENT"),
            ("error database.user", "REPLICATION SLAVE"),
            ("warning database.user", "RELOAD"),
            ("warning database.user", "GRANT SELECT"),
        ];
        database.follow_advice(&expected).await;
        database.assert_findings(&[]).await;
        // Session settings end with their sessions.
        let has_no_session = || async {
            let sessions = database.connect().await.query("SHOW PROCESSLIST").await.unwrap();
            sessions
                .iter()
                .all(|session| session.text(1) != Some(&database.name))
        };
        wait_until("the sessions of validation to end", DEADLINE, has_no_session)
            .await
            .unwrap();

        database
            .sql("INSERT INTO t VALUES (1, 0); REVOKE RELOAD, LOCK TABLES ON *.* FROM @")
            .await;
        let (warning, error) = (
            database.assert_findings(&expected[2..3]).await,
            database.failure(None).await,
        );
        assert_eq!(advised_setting(&warning[0]), advised_setting(&error));
        database.set(&[advised_setting(&error)]);
        database.assert_findings(&[]).await;
        let mut task = database.start(None).await;
        database.assert_inserts(&mut task, "").await;
        task.stop().await;
        database.set(&[("database.password", "wrong")]);
        database
            .assert_findings(&[("error database.password", "denied")])
            .await;
        database.sql("DROP USER @").await;
    }
}

#[tokio::test]
async fn auto_backfill_warns_that_table_privileges_can_hide_tables() {
    for flavor in flavors().await {
        let sql = format!(
            "{TABLE}; CREATE TABLE hidden (id int PRIMARY KEY); CREATE USER @ IDENTIFIED BY 'secret'; \
             GRANT REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.* TO @; GRANT SELECT ON t TO @"
        );
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[
            ("database.user", "@"),
            ("auto.backfill", "true"),
            ("skipped.operations", "none"),
        ]);
        database
            .follow_advice(&[("warning database.user", "hidden")])
            .await;
        database.assert_findings(&[]).await;
        database.sql("DROP USER @").await;
    }
}

#[tokio::test]
async fn role_based_and_database_level_privileges_are_sufficient() {
    for flavor in flavors().await {
        let preposition = if flavor == Flavor::MySql { "TO" } else { "FOR" };
        let sql = format!(
            "{TABLE}; INSERT INTO t VALUES (1, 0); CREATE ROLE @r; CREATE USER @ IDENTIFIED BY 'secret'; \
             GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO @r; GRANT SELECT, LOCK TABLES ON @.* TO @r; \
             GRANT @r TO @; SET DEFAULT ROLE @r {preposition} @"
        );
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[("database.user", "@"), ("snapshot.locking.mode", "minimal")]);
        database.assert_findings(&[]).await;
        let mut task = database.start(None).await;
        assert_eq!(
            lines(&database.catch_up(&mut task).await),
            [r#"t r {"id":1,"v":0}"#]
        );
        let changes = database.changes(&mut task, "UPDATE t SET v = 1").await;
        assert_eq!(changes, [r#"t u {"id":1,"v":1}"#]);
        database.sql("DROP USER @; DROP ROLE @r").await;
    }
}

#[tokio::test]
async fn keyless_tables_unmatched_expressions_and_ignored_properties_give_warnings() {
    for flavor in flavors().await {
        let sql = format!(
            "{TABLE}; CREATE TABLE keyless (n int, KEY (n)); CREATE TABLE chosen (n int); \
             CREATE TABLE indexed (a int, b int, UNIQUE (a, b)); CREATE VIEW shown AS SELECT 1"
        );
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[
            ("table.include.list", "@.[a-z]+,orders"),
            ("message.key.columns", "@.chosen:n"),
            ("column.mask.with.3.chars", "@.t.v,@.t.secret"),
            ("driver.useCompression", "true"),
            ("database.allowPublicKeyRetrieval", "true"),
        ]);
        let keyless = format!(": {}.keyless;", database.name);
        let expected = [
            ("warning table.include.list", "matches `orders`;"),
            ("warning column.mask.with.3.chars", ".t.secret`;"),
            ("warning table.include.list", &keyless),
            ("warning driver.useCompression", "ignores"),
        ];
        database.assert_findings(&expected).await;
        database.set(&[
            ("database.include.list", "nothing"),
            ("driver.useCompression", "false"),
        ]);
        database
            .assert_findings(&[("warning table.include.list", "no table is captured")])
            .await;
    }
}

#[test]
fn a_setting_without_an_effect_gives_one_warning() {
    for (flavor, key, value, count) in [
        (Flavor::MySql, "resolve.create.table.like.schema", "false", 1),
        (Flavor::MySql, "resolve.create.table.like.schema", "true", 0),
        (
            Flavor::MySql,
            "snapshot.mode.configuration.based.snapshot.schema",
            "false",
            1,
        ),
        (
            Flavor::MySql,
            "incremental.snapshot.watermarking.strategy",
            "insert_delete",
            1,
        ),
        (
            Flavor::MySql,
            "schema.history.internal.skip.unparseable.ddl",
            "false",
            1,
        ),
        (Flavor::MySql, "database.dbname", "shop", 1),
        (Flavor::MySql, "include.schema.comments", "true", 0),
        (Flavor::MariaDb, "include.schema.comments", "true", 1),
    ] {
        let config = ConfigMap::from_iter([
            ("database.hostname", "db"),
            ("database.user", "cdc"),
            (key, value),
        ]);
        let warnings = (plugin(flavor).config_def)().warnings(&config);
        let keys: Vec<_> = warnings.iter().map(|warning| warning.key.as_str()).collect();
        assert_eq!(keys, vec![key; count], "{key}={value}");
    }
}

#[tokio::test]
async fn connector_class_that_does_not_match_the_server_is_reported() {
    let mut mariadb = Database::create(Flavor::MariaDb, TABLE).await;
    let found = findings(Flavor::MySql, &mariadb.config).await;
    assert_match(
        &found,
        &[("warning database.hostname", "mariadb.MariaDbConnector")],
    );
    assert_eq!(
        advised_setting(&found[0]),
        ("connector.class", plugin(Flavor::MariaDb).class)
    );
    // Before Debezium 2.7, this was the only class for MariaDB.
    mariadb.flavor = Flavor::MySql;
    let offset = mariadb.start_streaming().await.offset;
    let mut task = mariadb.start(offset).await;
    let changes = mariadb.changes(&mut task, "INSERT INTO t VALUES (1, 0)").await;
    assert_eq!(changes, [r#"t c {"id":1,"v":0}"#]);
    if has_mysql().await {
        let mysql = Database::create(Flavor::MySql, TABLE).await;
        let found = findings(Flavor::MariaDb, &mysql.config).await;
        assert_match(&found, &[("error database.hostname", "mysql.MySqlConnector")]);
        assert_eq!(
            advised_setting(&found[0]),
            ("connector.class", plugin(Flavor::MySql).class)
        );
    }
}

pub(crate) async fn server_settings_are_reported_with_their_fixes(mut database: Database) {
    database.set(&[("include.query", "true")]);
    let queries = match database.flavor {
        Flavor::MySql => "binlog_rows_query_log_events",
        Flavor::MariaDb => "binlog_annotate_row_events",
    };
    let sql = format!(
        "SET GLOBAL binlog_format = MIXED; SET GLOBAL binlog_row_image = MINIMAL; \
         SET GLOBAL binlog_expire_logs_seconds = 3600; SET GLOBAL {queries} = OFF"
    );
    database.sql(&sql).await;
    assert!(database.failure(None).await.contains("`binlog_format`"));
    let expected = [
        ("error database.hostname", "`binlog_format` is MIXED"),
        ("error database.hostname", "`binlog_row_image` is MINIMAL"),
        ("warning database.hostname", "after 3600 seconds"),
        ("warning include.query", queries),
    ];
    database.follow_advice(&expected).await;
    assert_match(&all_findings(database.flavor, &database.config).await, &[]);

    database
        .sql("XA START 'x'; INSERT INTO t VALUES (1, 0); XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'")
        .await;
    if database.flavor == Flavor::MySql {
        let found = all_findings(Flavor::MySql, &database.config).await;
        assert_match(
            &found,
            &[(
                "warning database.user",
                "GRANT XA_RECOVER_ADMIN ON *.* TO 'cdc'@'%'",
            )],
        );
        database.run_advised_sql(&found[0]).await;
    }
    assert_match(&all_findings(database.flavor, &database.config).await, &[]);

    database
        .sql("CREATE DATABASE unlogged; CREATE TABLE unlogged.t (id int PRIMARY KEY)")
        .await;
    database.set(&[
        ("database.include.list", "@,unlogged"),
        ("database.server.id", "1"),
    ]);
    let expected = [
        ("warning database.server.id", "the server itself"),
        (
            "warning database.hostname",
            "databases: unlogged; remove them from `binlog_ignore_db`",
        ),
    ];
    database.assert_findings(&expected).await;
    database.set(&[("database.include.list", "@"), ("database.server.id", "78")]);
    database.assert_findings(&[]).await;
}

pub(crate) async fn the_id_of_a_replica_gives_a_warning(services: &Arc<Services>, flavor: Flavor) {
    let mut database = Database::on(Arc::clone(services), flavor, TABLE).await;
    // A running connector does not conflict with itself.
    let mut task = database.start_streaming().await;
    database.assert_findings(&[]).await;
    database.catch_up(&mut task).await;
    // MariaDB lists its replicas only to administrators.
    database.set(&[("database.server.id", "2"), ("database.user", "app")]);
    database
        .assert_findings(&[("warning database.server.id", "a connected replica")])
        .await;
}

pub(crate) async fn a_replica_must_log_what_it_replicates(
    services: &mut Services,
    flavor: Flavor,
    replica: Service,
    address: &Address,
) {
    let config = ConfigMap::from_iter([
        ("database.hostname", address.host.as_str()),
        ("database.port", &address.port.to_string()),
        ("database.user", "cdc"),
        ("database.password", &address.password),
        ("database.server.id", "77"),
        ("topic.prefix", "db"),
        (
            "schema.history.internal",
            "io.debezium.relational.history.MemorySchemaHistory",
        ),
    ]);
    let mut cases = vec![("--log-slave-updates=OFF", "warning", "_updates=ON`")];
    // The check is the same for both servers, and MariaDB restarts faster.
    if flavor == Flavor::MariaDb {
        cases.push(("--skip-log-bin", "error", "`log_bin=binlog`"));
        // Starting the replica also starts its old primary, whose unreplicated rows would conflict and stop replication.
        let mut promoted = Connection::open(&root(address)).await.unwrap();
        promoted
            .query("CHANGE MASTER TO MASTER_DELAY = 3600")
            .await
            .unwrap();
    }
    for (option, severity, fix) in cases {
        services.set_mysql_options(option);
        services.kill(replica).await.unwrap();
        services.start(replica).await.unwrap();
        let found = findings(flavor, &config).await;
        let is_expected = |finding: &&String| finding.starts_with(severity) && finding.contains(fix);
        let finding = found
            .iter()
            .find(is_expected)
            .unwrap_or_else(|| panic!("{found:#?}"));
        if flavor == Flavor::MariaDb {
            let (name, value) = advised_setting(finding);
            services.set_mysql_options(&format!("{option} --{name}={value}"));
            services.kill(replica).await.unwrap();
            services.start(replica).await.unwrap();
            assert!(!findings(flavor, &config).await.contains(finding), "{finding}");
        }
    }
}

#[tokio::test]
async fn custom_snapshot_statements_give_a_warning_unless_the_server_is_in_utc() {
    const KEY: &str = "snapshot.select.statement.overrides";
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    database.set(&[
        (KEY, "@.t"),
        (&format!("{KEY}.{}.t", database.name), "SELECT * FROM @.t"),
    ]);
    for (zone, count) in [("+00:00", 0), ("+05:30", 1)] {
        database.set(&[(
            "database.initial.statements",
            &format!("SET time_zone = '{zone}'"),
        )]);
        let found = findings(database.flavor, &database.config).await;
        assert_eq!(
            found.iter().filter(|text| text.contains("run in UTC")).count(),
            count,
            "{found:?}"
        );
    }
}

async fn shared_key_and_its_advice(flavor: Flavor) {
    let sql = "CREATE TABLE t (a int NOT NULL, b int NOT NULL); INSERT INTO t VALUES (1, 1), (1, 1), (1, 2); \
               CREATE TABLE u (id int PRIMARY KEY, a int NOT NULL UNIQUE, b int UNIQUE)";
    let mut database = crate::auto_backfill::database(flavor, sql).await;
    let errors = [
        ("error message.key.columns", ".t loses"),
        ("error message.key.columns", ".u loses"),
    ];
    for (keys, expected) in [("@.t:a,b;@.u:b", &errors[..]), ("@.t:a,b;@.u:a,b", &errors[..1])] {
        database.set(&[("message.key.columns", keys)]);
        database.assert_findings(expected).await;
    }
    let mut task = database.start(None).await;
    let mut records = database.settle(&mut task).await;
    database.sql("DELETE FROM t WHERE b = 1 LIMIT 1").await;
    records.extend(database.settle(&mut task).await);
    let found = task
        .until_findings(|found| has_finding(found, FindingKind::Setting, Severity::Degraded, ".t loses"))
        .await;

    database.run_advised_sql(&found[0].message).await;
    let mut task = database
        .restart(task, &[("message.key.columns", "@.u:a,b")])
        .await;
    database.sql("INSERT INTO t VALUES (1, 2)").await;
    records.extend(database.settle(&mut task).await);
    database.assert_copied("t", &records, "after the advice").await;
    database.assert_findings(&[]).await;
    assert_eq!(task.missing_data(), None);
    task.stop().await;
}

#[tokio::test]
async fn key_that_rows_can_share_is_rejected_for_a_new_copy_and_reported_for_a_stored_one() {
    futures::future::join_all(flavors().await.into_iter().map(shared_key_and_its_advice)).await;
}

#[tokio::test]
async fn probed_claim_is_equal_for_host_aliases_and_differs_between_servers() {
    let mut known = Vec::new();
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        let probe = (plugin(flavor).config_def)().claim_probe().unwrap();
        database.set(&[("database.server.id", "7")]);
        let claims = probe(database.config.clone()).await;
        assert!(claims.len() == 1 && !known.contains(&claims), "{claims:?}");
        database.set(&[
            ("database.hostname", "localhost"),
            ("database.user", "app"),
            ("database.initial.statements", "INSERT INTO @.t VALUES (1, 0)"),
        ]);
        assert_eq!(probe(database.config.clone()).await, claims);
        assert_eq!(database.sql("SELECT count(*) FROM t").await, ["0"]);
        database.set(&[("database.server.id", "8")]);
        assert_ne!(probe(database.config.clone()).await, claims);
        known.push(claims);
    }
}
