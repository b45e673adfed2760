//! Tests validation against a real server: what is an error, what is a warning, and that the suggested SQL works.

use towpath_connect::{ConfigMap, PluginFactory};
use towpath_postgres_wire::{Connection, Settings};
use towpath_testkit::{Service, Services};

use crate::support::printed_sql;

/// A database and a role without privileges, both with the same name.
struct Fixture {
    name: String,
    config: ConfigMap,
    admin: Connection,
}

/// The errors and warnings of a validation, each as `key: message`.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    errors: Vec<String>,
    warnings: Vec<String>,
}

async fn superuser(config: &ConfigMap, database: &str) -> Connection {
    let mut config = config.clone();
    config.insert("database.user", "postgres");
    config.insert("database.dbname", database);
    Connection::open(&Settings::from_config(&config).unwrap())
        .await
        .unwrap()
}

impl Fixture {
    async fn on(services: &Services, test: &str) -> Self {
        let (server, name) = (
            services.postgres(),
            format!("validation_{test}_{}", towpath_testkit::process_tag()),
        );
        let mut config = ConfigMap::new();
        config.insert("database.hostname", server.host);
        config.insert("database.port", server.port.to_string());
        config.insert("database.password", server.password.as_str());
        for key in ["database.user", "database.dbname", "slot.name", "topic.prefix"] {
            config.insert(key, name.as_str());
        }
        let mut connection = superuser(&config, "postgres").await;
        let role = format!("CREATE ROLE {name} LOGIN PASSWORD '{}'", server.password);
        for sql in [role, format!("CREATE DATABASE {name}")] {
            connection.query(&sql).await.unwrap();
        }
        Self {
            admin: superuser(&config, &name).await,
            name,
            config,
        }
    }

    async fn new(test: &str) -> Self {
        Self::on(&Services::require(&[Service::Postgres]).await.unwrap(), test).await
    }

    /// Runs SQL as the superuser. `@` stands for the fixture's name.
    async fn run(&mut self, sql: &str) {
        let result = self.admin.query(&sql.replace('@', &self.name)).await;
        result.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    async fn validate(&self, overrides: &[(&str, &str)]) -> Outcome {
        let mut config = self.config.clone();
        overrides
            .iter()
            .for_each(|(key, value)| config.insert(*key, *value));
        let plugin = towpath_postgres_cdc::plugins().remove(0);
        let PluginFactory::Source(create) = plugin.factory else {
            panic!("not a source")
        };
        let definition = (plugin.config_def)();
        let mut results = definition.validate(&config);
        let mut warnings = create().validate_with_warnings(&config, &mut results).await;
        warnings.extend(definition.warnings(&config));
        let errors = results.iter().flat_map(|result| {
            result
                .errors
                .iter()
                .map(|error| format!("{}: {error}", result.name))
        });
        Outcome {
            errors: errors.collect(),
            warnings: warnings
                .iter()
                .map(|warning| format!("{}: {}", warning.key, warning.message))
                .collect(),
        }
    }

    /// Runs the first suggested SQL of every finding, after which nothing must be left to report.
    async fn follow_advice(&mut self, overrides: &[(&str, &str)]) {
        let outcome = self.validate(overrides).await;
        for finding in outcome.errors.iter().chain(&outcome.warnings) {
            self.run(
                printed_sql(finding)
                    .first()
                    .unwrap_or_else(|| panic!("no SQL in {finding}")),
            )
            .await;
        }
        assert_eq!(self.validate(overrides).await, Outcome::default());
    }

    /// `DROP DATABASE` waits for every session of the server, and meanwhile blocks other tests' new slots.
    async fn drop_slots(mut self) {
        self.run("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = '@'")
            .await;
    }
}

/// Asserts that there is exactly one finding for each pair of a key and a part of its message.
#[track_caller]
fn assert_findings(findings: &[String], expected: &[(&str, &str)]) {
    for (key, words) in expected {
        let matches = |finding: &&String| finding.starts_with(&format!("{key}: ")) && finding.contains(words);
        assert_eq!(
            findings.iter().filter(matches).count(),
            1,
            "{key}, {words}: {findings:#?}"
        );
    }
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
}

const WRITES_NULLS: (&str, &str) = ("event.converting.failure.handling.mode", "warn");
const USER: &str = "database.user";
const MODE: &str = "publication.autocreate.mode";
const PUBLICATION: &str = "publication.name";
const TABLES: &str = "table.include.list";
const PRIVILEGED: &str = "ALTER ROLE @ SUPERUSER";
const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot('@', 'pgoutput')";

#[tokio::test]
async fn validation_reports_all_missing_privileges_with_sql_that_fixes_them() {
    let mut db = Fixture::new("rights").await;
    db.run(
        "CREATE SCHEMA \"Shop\"; CREATE TABLE \"Shop\".\"order\" (id int PRIMARY KEY); CREATE TABLE log (line text); \
         CREATE TABLE other (a int); ALTER TABLE log ENABLE ROW LEVEL SECURITY",
    )
    .await;
    let config = [(TABLES, "Shop.order,public.log")];
    let outcome = db.validate(&config).await;
    let errors = [
        (USER, "REPLICATION;"),
        (USER, "GRANT USAGE ON SCHEMA \"Shop\" TO"),
        (USER, "GRANT SELECT ON \"Shop\".\"order\", public.log TO"),
        (USER, "GRANT CREATE ON DATABASE"),
        (MODE, "FOR ALL TABLES"),
    ];
    assert_findings(&outcome.errors, &errors);
    let warnings = [
        (USER, "hide rows of public.log"),
        (PUBLICATION, "ALTER TABLE public.log REPLICA IDENTITY FULL"),
        (
            PUBLICATION,
            "uncaptured tables, which have no primary key or replica identity: public.other;",
        ),
    ];
    assert_findings(&outcome.warnings, &warnings);
    let only_snapshot = db.validate(&[config[0], ("snapshot.mode", "initial_only")]).await;
    assert_eq!(
        (only_snapshot.errors.len(), only_snapshot.warnings.len()),
        (0, 3),
        "{only_snapshot:?}"
    );
    db.follow_advice(&config).await;

    // A connector that has a slot may be past its snapshot, and privileges on the captured columns are enough.
    db.run(CREATE_SLOT).await;
    db.run("ALTER TABLE log ADD secret text; REVOKE SELECT ON log FROM @; GRANT SELECT (line) ON log TO @")
        .await;
    let outcome = db.validate(&config).await;
    assert_findings(&outcome.errors, &[]);
    assert_findings(&outcome.warnings, &[(USER, "GRANT SELECT ON public.log")]);
    for harmless in [
        ("column.exclude.list", "public.log.secret"),
        ("snapshot.mode", "no_data"),
    ] {
        assert_eq!(db.validate(&[config[0], harmless]).await, Outcome::default());
    }
    db.drop_slots().await;
}

#[tokio::test]
async fn validation_checks_the_privileges_of_each_publication_mode() {
    let mut db = Fixture::new("modes").await;
    db.run(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); GRANT SELECT ON a, b TO @",
    )
    .await;
    db.run("ALTER ROLE @ REPLICATION; GRANT CREATE ON DATABASE @ TO @")
        .await;
    let (filtered, only_a) = ((MODE, "filtered"), (TABLES, "public.a"));
    assert_findings(
        &db.validate(&[filtered, only_a]).await.errors,
        &[(MODE, "publication; as a superuser or the owner, run `CREATE")],
    );
    assert_findings(
        &db.validate(&[filtered, (TABLES, "a")]).await.errors,
        &[(MODE, "match no table")],
    );
    let empty = db.validate(&[(MODE, "no_tables")]).await;
    assert_findings(&empty.errors, &[]);
    assert_findings(&empty.warnings, &[(PUBLICATION, "ADD TABLE public.a, public.b;")]);
    let disabled = [(MODE, "disabled"), only_a];
    assert_findings(
        &db.validate(&disabled).await.errors,
        &[(PUBLICATION, "FOR TABLE public.a;")],
    );
    db.follow_advice(&disabled).await;

    // The publication now exists with table a, and belongs to the superuser.
    assert_eq!(db.validate(&[filtered, only_a]).await, Outcome::default());
    let outcome = db.validate(&[]).await;
    assert_findings(&outcome.errors, &[]);
    assert_findings(&outcome.warnings, &[(PUBLICATION, "lacks public.b,")]);
    let errors = [(MODE, "ADD TABLE public.b;")];
    assert_findings(&db.validate(&[filtered]).await.errors, &errors);
    db.follow_advice(&[filtered]).await;
    db.run("CREATE PUBLICATION everything FOR ALL TABLES").await;
    assert_findings(
        &db.validate(&[filtered, (PUBLICATION, "everything")]).await.errors,
        &[(MODE, "is for all tables")],
    );
    db.drop_slots().await;
}

#[tokio::test]
async fn replica_identity_warning_lists_exactly_the_tables_whose_updates_fail() {
    let mut db = Fixture::new("identity").await;
    db.run(PRIVILEGED).await;
    db.run(
        "CREATE TABLE keyed (a int PRIMARY KEY); CREATE TABLE keyless (a int); CREATE UNLOGGED TABLE scratch (a int); \
         CREATE TABLE late (a int PRIMARY KEY DEFERRABLE); CREATE TABLE unique_only (a int NOT NULL UNIQUE); \
         CREATE TABLE indexed (a int NOT NULL UNIQUE); ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_a_key; \
         CREATE TABLE without (a int PRIMARY KEY); ALTER TABLE without REPLICA IDENTITY NOTHING; \
         CREATE TABLE parent (a int) PARTITION BY LIST (a); CREATE TABLE part PARTITION OF parent DEFAULT; \
         CREATE TABLE computed (a int, b int GENERATED ALWAYS AS (a) STORED); ALTER TABLE computed REPLICA IDENTITY FULL; \
         CREATE TABLE derived_key (a int, b int GENERATED ALWAYS AS (a) STORED PRIMARY KEY); \
         CREATE TABLE derived_value (a int PRIMARY KEY, b int GENERATED ALWAYS AS (a) STORED)",
    )
    .await;
    let before = db.validate(&[]).await;
    db.run("CREATE PUBLICATION dbz_publication FOR ALL TABLES").await;
    let predicted = db.validate(&[]).await;
    // Unlike the connector's own publication, this one omits generated columns.
    let is_kept = |warning| predicted.warnings.contains(warning);
    assert!(before.warnings.iter().all(is_kept));
    let about = |words| {
        predicted
            .warnings
            .iter()
            .find(|warning| warning.contains(words))
            .unwrap()
    };
    assert!(about("public.scratch").contains("SET LOGGED"));
    assert!(
        about("public.late").contains("deferrable") && !about("public.late").contains("add a primary key")
    );
    let refusals = predicted
        .warnings
        .iter()
        .filter(|warning| warning.starts_with(PUBLICATION));
    let text = refusals.cloned().collect::<String>().replace([',', ';'], " ");
    for table in
        "keyed keyless scratch late unique_only indexed without part computed derived_key derived_value"
            .split(' ')
    {
        let is_refused = db
            .admin
            .query(&format!("UPDATE {table} SET a = 1"))
            .await
            .is_err();
        assert_eq!(
            text.contains(&format!("public.{table} ")) || text.contains(&format!(" on {table} ")),
            is_refused,
            "{table}: {text}"
        );
    }
    let autoset = db
        .validate(&[("replica.identity.autoset.values", "public.keyless:FULL")])
        .await;
    assert!(text.contains("public.keyless") && !autoset.warnings.concat().contains("public.keyless"));

    db.run("CREATE PUBLICATION inserts FOR ALL TABLES WITH (publish = 'insert'); DROP TABLE scratch, derived_key")
        .await;
    let only_parent = [
        (PUBLICATION, "inserts"),
        (TABLES, "public.parent"),
        ("skipped.operations", "u,d,t"),
        ("publish.via.partition.root", "false"),
    ];
    assert_findings(
        &db.validate(&only_parent).await.warnings,
        &[("publish.via.partition.root", "public.part ")],
    );
    db.follow_advice(&only_parent).await;
    db.follow_advice(&[]).await;
    db.drop_slots().await;
}

#[tokio::test]
async fn filter_login_and_slot_problems_are_reported_on_their_config_keys() {
    let mut db = Fixture::new("keys").await;
    db.run(PRIVILEGED).await;
    db.run("CREATE TABLE aa (id int PRIMARY KEY)").await;
    for (key, value, words) in [
        (TABLES, "aa", "no table is captured"),
        (TABLES, r"public.a{1\,2}, public.typo", "matches `public.typo`;"),
        ("schema.include.list", "absent", "no table is captured"),
        (
            "snapshot.include.collection.list",
            "public.aa,aa",
            "matches `aa`;",
        ),
        ("column.include.list", "public.aa.id,aa.id", "matches `aa.id`;"),
        ("column.exclude.list", "aa.id", "matches `aa.id`;"),
        ("column.mask.with.3.chars", "aa.id", "matches `aa.id`;"),
        (
            "column.mask.hash.SHA-256.with.salt.x",
            "aa.id",
            "matches `aa.id`;",
        ),
        ("column.truncate.to.3.chars", "aa.id", "matches `aa.id`;"),
        (
            "message.key.columns",
            "public.aa:id,typo; aa:id",
            "matches `public.aa.typo`, `aa.id`;",
        ),
        ("database.socketFactory", "com.example.Factory", "no effect"),
    ] {
        let outcome = db.validate(&[(key, value)]).await;
        assert_findings(&outcome.errors, &[]);
        assert_findings(&outcome.warnings, &[(key, words)]);
    }
    // This server has no standby that the connector could get ahead of.
    let too_old = (db.admin.server_version() < 170_000).then_some(("slot.failover", "17"));
    assert_findings(
        &db.validate(&[("slot.failover", "true")]).await.warnings,
        too_old.as_slice(),
    );
    for (key, words) in [
        ("database.password", "28P01"),
        ("database.dbname", "3D000"),
        ("driver.channelBinding", "prefer"),
    ] {
        assert_findings(&db.validate(&[(key, "wrong")]).await.errors, &[(key, words)]);
    }
    db.run(CREATE_SLOT).await;
    assert_findings(
        &db.validate(&[]).await.warnings,
        &[("slot.name", "may belong to another connector")],
    );
    let elsewhere = db.validate(&[("database.dbname", "postgres")]).await;
    assert_findings(&elsewhere.errors, &[("slot.name", "belongs to the database")]);
    db.run("SELECT pg_drop_replication_slot('@'); SELECT pg_create_logical_replication_slot('@', 'test_decoding')").await;
    assert_findings(
        &db.validate(&[]).await.errors,
        &[("slot.name", "`test_decoding`")],
    );
    db.follow_advice(&[]).await;
    db.drop_slots().await;
}

#[tokio::test]
async fn validation_lists_all_server_settings_needed_for_logical_decoding() {
    let services = Services::private(&[Service::Postgres]).await.unwrap();
    let mut db = Fixture::on(&services, "server").await;
    db.run("CREATE TABLE a (id int PRIMARY KEY); GRANT SELECT ON a TO @; CREATE PUBLICATION dbz_publication FOR TABLE a").await;
    for setting in [
        "wal_level = replica",
        "max_wal_senders = 0",
        "max_replication_slots = 0",
    ] {
        db.run(&format!("ALTER SYSTEM SET {setting}")).await;
    }
    services.restart(Service::Postgres).await.unwrap();
    let errors = [
        ("database.hostname", "ALTER SYSTEM SET wal_level = logical;"),
        ("database.hostname", "ALTER SYSTEM SET max_wal_senders = 10;"),
        ("slot.name", "ALTER SYSTEM SET max_replication_slots = 10;"),
        (USER, "REPLICATION;"),
    ];
    let found = db.validate(&[]).await.errors;
    assert_findings(&found, &errors);
    assert_eq!(
        db.validate(&[("snapshot.mode", "initial_only")]).await,
        Outcome::default()
    );

    db.admin = superuser(&db.config, "postgres").await;
    db.run("CREATE ROLE rds_superuser").await;
    let on_amazon = db.validate(&[]).await;
    assert!(
        on_amazon.errors.concat().contains("rds.logical_replication"),
        "{on_amazon:?}"
    );
    assert_findings(&on_amazon.warnings, &[(USER, "GRANT rds_replication TO")]);

    for error in &found {
        db.run(printed_sql(error).last().unwrap()).await;
    }
    services.restart(Service::Postgres).await.unwrap();
    assert_eq!(db.validate(&[]).await, Outcome::default());
}

#[tokio::test]
async fn replica_identity_index_without_the_primary_key_gives_a_warning() {
    let mut fixture = Fixture::new("index").await;
    fixture
        .run(
            "ALTER ROLE @ SUPERUSER; CREATE TABLE partial (id int PRIMARY KEY, u int NOT NULL UNIQUE); \
             ALTER TABLE partial REPLICA IDENTITY USING INDEX partial_u_key; \
             CREATE TABLE wider (id int PRIMARY KEY, u int NOT NULL, UNIQUE (u, id)); \
             ALTER TABLE wider REPLICA IDENTITY USING INDEX wider_u_id_key",
        )
        .await;
    let warnings = fixture.validate(&[]).await.warnings;
    assert_findings(&warnings, &[("message.key.columns", "key: public.partial; run")]);
    fixture.follow_advice(&[]).await;
    fixture.drop_slots().await;
}

#[tokio::test]
async fn validation_warns_about_changes_that_would_not_be_captured() {
    let mut db = Fixture::new("losses").await;
    db.run(
        "ALTER ROLE @ SUPERUSER; CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); \
         CREATE TABLE child (PRIMARY KEY (id)) INHERITS (b); \
         CREATE PUBLICATION dbz_publication FOR TABLE a WITH (publish = 'insert, update')",
    )
    .await;
    let only_a = [(TABLES, "public.a")];
    assert_findings(
        &db.validate(&only_a).await.warnings,
        &[(PUBLICATION, "omits DELETE,")],
    );
    db.follow_advice(&only_a).await;
    assert_findings(
        &db.validate(&[(TABLES, "public.b"), (MODE, "filtered")])
            .await
            .warnings,
        &[
            (PUBLICATION, "will drop public.a from"),
            (TABLES, "do not match: public.child;"),
        ],
    );
    db.drop_slots().await;
}

#[tokio::test]
async fn validation_warns_about_rows_and_columns_that_differ_between_snapshot_and_stream() {
    let mut db = Fixture::new("hidden").await;
    db.run(
        "CREATE TABLE a (id int PRIMARY KEY, password text); ALTER TABLE a ENABLE ROW LEVEL SECURITY; \
         ALTER ROLE @ REPLICATION; GRANT SELECT ON a TO @; CREATE PUBLICATION dbz_publication FOR TABLE a",
    )
    .await;
    let no_data = [("snapshot.mode", "no_data")];
    assert_findings(
        &db.validate(&no_data).await.warnings,
        &[(USER, "hide rows of public.a")],
    );
    db.follow_advice(&no_data).await;
    let copy = [("auto.backfill", "true"), ("skipped.operations", "none")];
    assert_findings(
        &db.validate(&copy).await.warnings,
        &[
            ("database.hostname", "`max_slot_wal_keep_size`"),
            (TABLES, "policies of public.a are not copied"),
        ],
    );
    // Column lists need PostgreSQL 15.
    if db.admin.server_version() >= 150_000 {
        db.run("ALTER PUBLICATION dbz_publication SET TABLE a (id)").await;
        let key = "column.exclude.list";
        assert_findings(&db.validate(&[]).await.warnings, &[(key, "public.a.password;")]);
        assert_eq!(
            db.validate(&[(key, "public.a.password")]).await,
            Outcome::default()
        );
        // With a column list, `REPLICA IDENTITY FULL` would make the server refuse the application's updates.
        db.run("ALTER TABLE a ADD large float8[]; ALTER PUBLICATION dbz_publication SET TABLE a (id, large)")
            .await;
        let expected = [(
            "unavailable.value.placeholder",
            "; publish public.a without a column list",
        )];
        assert_findings(
            &db.validate(&[(key, "public.a.password"), WRITES_NULLS])
                .await
                .warnings,
            &expected,
        );
    }
}

#[tokio::test]
async fn validation_names_large_columns_without_a_placeholder() {
    let mut db = Fixture::new("toast").await;
    db.run(
        "ALTER ROLE @ SUPERUSER; CREATE TABLE a (id int PRIMARY KEY, lost float8[], kept text[], small numeric, \
         inline float8[]); ALTER TABLE a ALTER inline SET STORAGE PLAIN",
    )
    .await;
    let expected = [("unavailable.value.placeholder", "required: public.a.lost;")];
    assert_findings(&db.validate(&[WRITES_NULLS]).await.warnings, &expected);
    let reselect = [
        WRITES_NULLS,
        ("post.processors", "r"),
        (
            "post.processors.r.type",
            "io.debezium.processors.reselect.ReselectColumnsPostProcessor",
        ),
    ];
    for harmless in [
        &reselect[..],
        &[WRITES_NULLS, ("column.exclude.list", "public.a.lost")],
        &[],
    ] {
        assert_eq!(db.validate(harmless).await, Outcome::default());
    }
    db.follow_advice(&[WRITES_NULLS]).await;
}

#[tokio::test]
async fn validation_sees_the_effects_of_initial_statements_without_committing_them() {
    let mut db = Fixture::new("initial").await;
    db.run("ALTER ROLE @ SUPERUSER; CREATE TABLE a (id int PRIMARY KEY)")
        .await;
    let statements = "INSERT INTO a VALUES (1); COMMIT; VACUUM a; \
                      DO $$ BEGIN CREATE PUBLICATION dbz_publication FOR TABLE a;; END $$";
    let config = [(MODE, "disabled"), ("database.initial.statements", statements)];
    assert_eq!(db.validate(&config).await, Outcome::default());
    let left = db.admin.query("SELECT FROM a; SELECT FROM pg_publication").await;
    assert!(left.unwrap().is_empty());
    let key = "database.initial.statements";
    assert_findings(
        &db.validate(&[(key, "TABLE typo")]).await.errors,
        &[(key, "typo")],
    );
}
