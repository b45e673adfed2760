//! Tests definitions, value texts, foldings and the checks against the servers.

use towpath_copy::cells::Cells;
use towpath_copy::references::Folder;
use towpath_mysql_wire::{Flavor, quote_literal};

use super::follower::Follower;
use crate::support::{DEADLINE, Database, TABLE, connector, flavors, has_mysql, plugin};
use crate::validation::findings;

/// A type, a literal, and its text in the stream.
const VALUES: &[[&str; 3]] = &[
    ["bool", "-128", "-128"],
    ["int3 zerofill", "7", "7"],
    ["serial", "18446744073709551615", "18446744073709551615"],
    ["numeric(30,3)", "-0.5", "-0.500"],
    ["dec(5,2) zerofill", "0", "0.00"],
    ["float", "1.2345678", "1.2345678"],
    ["float(5,2)", "-0e0", "0"],
    ["float(30)", "1.5e-7", "1.5e-7"],
    ["real(20,1)", "1e15", "1e15"],
    ["bit(64)", "~0", "18446744073709551615"],
    ["bit(9)", "257", "257"],
    ["year", "0", "0"],
    ["year", "2155", "2155"],
    ["date", "'2024-02-31'", "2024-02-31"],
    [
        "datetime(3)",
        "'0000-01-00 10:00:00.12'",
        "0000-01-00 10:00:00.120",
    ],
    ["timestamp NULL", "0", "0000-00-00 00:00:00+00"],
    ["timestamp(1) NULL", "20240131100000", "2024-01-31 10:00:00.0+00"],
    ["time(2)", "'-838:59:58.5'", "-838:59:58.50"],
    ["nchar(4)", "'é  '", "é"],
    ["char(3) CHARSET utf16", "'😀 '", "😀"],
    ["varchar(3) CHARSET latin1 BINARY", r"'€\0 '", "€\0 "],
    ["text(300) CHARSET sjis", "'日本'", "日本"],
    ["enum('a')", "'invalid'", ""],
    ["enum('a?','😀')", "2", "😀"],
    ["set('','a','😀','b')", "15", "a,😀,b"],
    ["json", r#"'{"a": [1.5, "é"]}'"#, r#"{"a": [1.5, "é"]}"#],
    ["char(3) CHARSET binary", "x'ff'", r"\xff0000"],
    ["long varbinary", "''", r"\x"],
    [
        "point",
        "point(0, 2)",
        r"\x00000000010100000000000000000000000000000000000040",
    ],
    ["int AS (c0 + 1)", "DEFAULT", "-127"],
];
const MARIADB_VALUES: &[[&str; 3]] = &[
    [
        "uuid",
        "'123E4567-e89b-12d3-a456-426614174000'",
        "123e4567-e89b-12d3-a456-426614174000",
    ],
    ["inet6", "'1:0::0'", "1::"],
    ["year(2)", "1999", "1999"],
    ["text COMPRESSED", "'a'", "a"],
    ["text UNIQUE", "'a'", "a"],
];

#[tokio::test]
async fn loads_and_the_binlog_give_each_type_the_same_text() {
    for flavor in flavors().await {
        let values = [
            VALUES,
            if flavor == Flavor::MariaDb {
                MARIADB_VALUES
            } else {
                &[]
            },
        ]
        .concat();
        let columns = Vec::from_iter(
            values
                .iter()
                .enumerate()
                .map(|(index, value)| format!("c{index} {}", value[0])),
        )
        .join(", ");
        let [literals, texts] = [(1, ", "), (2, " ")]
            .map(|(part, separator)| Vec::from_iter(values.iter().map(|value| value[part])).join(separator));
        let sql = format!(
            "SET sql_mode = 'ALLOW_INVALID_DATES'; CREATE TABLE loaded ({columns}) CHARSET utf8mb4; INSERT INTO loaded VALUES ({literals})"
        );
        let mut database = Database::create(flavor, &sql).await;
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        database
            .sql(&format!("CREATE TABLE logged ({columns}) CHARSET utf8mb4"))
            .await;
        follower.until(|follower| follower.replicas.len() == 2).await;
        assert_eq!(
            follower.replica("logged").table.columns.clone(),
            follower.replica("loaded").table.columns
        );
        follower.catch_up(&mut database).await;
        database
            .sql(&format!("INSERT INTO logged VALUES ({literals})"))
            .await;
        follower.catch_up(&mut database).await;
        for table in ["loaded", "logged"] {
            assert_eq!(follower.replica(table).lines(), [texts.as_str()], "{table}");
            assert_eq!(follower.replica(table).loads, 1, "{table}");
        }

        // No row had this label, so the survey could not tell what its question mark stands for.
        database.sql("UPDATE loaded SET c23 = 1").await;
        follower.assert_equal(&mut database).await;
    }
}

#[tokio::test]
async fn migrations_of_a_stopped_source_need_no_load_unless_they_are_unlogged() {
    for flavor in flavors().await {
        let mut database =
            Database::create(flavor, &format!("{TABLE}; INSERT INTO t VALUES (1, 1), (2, 2)")).await;
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        follower.kill();
        let sql = "SET sql_mode = 'STRICT_ALL_TABLES'; ALTER TABLE t ADD a varchar(5) DEFAULT 'a''b' FIRST, ADD (b bool NOT NULL \
            DEFAULT TRUE, c decimal(4,2) DEFAULT '-1.5', d date NOT NULL, e enum('x','y') NOT NULL, f double DEFAULT 3, \
            g varbinary(2) DEFAULT 'a', h text NOT NULL, i bit DEFAULT 1); UPDATE t SET id = 3 WHERE id = 2; \
            ALTER TABLE t CHANGE v a bigint, CHANGE a v text, RENAME u; INSERT INTO u (id, d, h) VALUES (4, 0, 'h'); \
            CREATE INDEX by_text ON u (v(3)); DELETE FROM u WHERE id = 3";
        database.sql(sql).await;
        follower.restart(&mut database).await;
        follower.assert_equal(&mut database).await;
        follower
            .until(|follower| follower.replica("u").table.indexes.len() == 2)
            .await;
        assert_eq!(follower.replica("u").loads, 1);

        database
            .sql("SET sql_log_bin = 0; ALTER TABLE u DROP v; SET sql_log_bin = 1; DELETE FROM u WHERE id = 4")
            .await;
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("u").loads, 2);
    }
}

#[tokio::test]
async fn cascades_are_addressed_to_children_or_reload_them() {
    let sql = "CREATE TABLE @_other.p (id int UNIQUE, v int); \
        CREATE TABLE c (p int, FOREIGN KEY (p) REFERENCES @_other.p (id) ON DELETE SET NULL ON UPDATE CASCADE); \
        CREATE TABLE @_other.m (p int PRIMARY KEY, FOREIGN KEY (p) REFERENCES @_other.p (id) ON DELETE CASCADE); \
        CREATE TABLE far (m int, FOREIGN KEY (m) REFERENCES @_other.m (p) ON DELETE CASCADE); \
        INSERT INTO @_other.p (id) VALUES (1), (2), (3), (NULL); INSERT INTO @_other.m VALUES (1); INSERT INTO far VALUES (1)";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, sql).await;
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        let sql = "UPDATE @_other.p SET v = 1; UPDATE @_other.p SET id = 4 WHERE id = 2; DELETE FROM @_other.p WHERE ifnull(id, 1) = 1; \
            SET foreign_key_checks = 0; DELETE FROM @_other.p";
        database.sql(sql).await;
        follower.assert_equal(&mut database).await;
        let first = |row: &[u8]| Cells::new(row).next().map(|cell| cell.value().unwrap()[0]);
        let cascades = follower
            .replica("c")
            .cascades
            .iter()
            .map(|change| (first(change.old.as_ref().unwrap()), first(&change.new)));
        assert_eq!(
            Vec::from_iter(cascades),
            [(Some(b'2'), Some(b'4')), (Some(b'1'), None)]
        );
        assert_eq!(["c", "far"].map(|name| follower.replica(name).loads), [1, 2]);
    }
}

#[tokio::test]
async fn a_repeated_reload_for_cascades_waits_is_reported_and_survives_a_restart() {
    let sql = "CREATE TABLE @_other.p (id int PRIMARY KEY); \
        CREATE TABLE @_other.m (p int PRIMARY KEY, FOREIGN KEY (p) REFERENCES @_other.p (id) ON DELETE CASCADE); \
        CREATE TABLE far (m int, FOREIGN KEY (m) REFERENCES @_other.m (p) ON DELETE CASCADE); \
        INSERT INTO @_other.p VALUES (1), (2); INSERT INTO @_other.m VALUES (1), (2); INSERT INTO far VALUES (1), (2)";
    let mut database = Database::create(Flavor::MariaDb, sql).await;
    let mut follower = Follower::start(&mut database).await;
    // The pause for such a table outlasts the test.
    follower.loaded_rows = u64::MAX;
    follower.catch_up(&mut database).await;
    database.sql("DELETE FROM @_other.p WHERE id = 1").await;
    follower.assert_equal(&mut database).await;

    let sql = "DELETE FROM @_other.p; SELECT CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)";
    let deleted_at: i64 = database.sql(sql).await[0].parse().unwrap();
    follower
        .until(|follower| follower.finding("another reload").is_some())
        .await;
    // Neither a later check, which a new table's load needs, nor a later transaction may advance the time.
    database.sql("CREATE TABLE later (id int PRIMARY KEY)").await;
    follower
        .until(|follower| follower.replicas.len() == 2 && follower.replica("later").loads > 0)
        .await;
    database
        .sql("SET timestamp = UNIX_TIMESTAMP() + 1; INSERT INTO later VALUES (1); SET timestamp = DEFAULT")
        .await;
    follower
        .until(|follower| follower.replica("later").lines() == ["1"])
        .await;
    assert!(follower.commit.time < deleted_at);
    assert!(follower.commit.catalog_position < deleted_at.unsigned_abs());
    assert!(follower.commit.is_backing_off);
    assert_eq!(follower.replica("far").lines(), ["2"]);

    follower.restart(&mut database).await;
    follower.assert_equal(&mut database).await;
    assert!(follower.commit.time > deleted_at);

    // Each reload advances the time, although cascades keep arriving.
    follower.loaded_rows = 0;
    let sql = "INSERT INTO @_other.p VALUES (1); DELETE FROM @_other.p";
    let cascades = async {
        for _ in 0..2 {
            let time = follower.commit.time;
            let loads = follower.replica("far").loads;
            while follower.replica("far").loads == loads {
                database.sql(sql).await;
                follower.poll().await.unwrap();
            }
            assert!(follower.commit.time > time);
        }
    };
    tokio::time::timeout(DEADLINE, cascades).await.unwrap();
}

#[tokio::test]
async fn foldings_equate_the_texts_that_the_server_does() {
    let texts = Vec::from_iter("|a|A|a |a\u{a0}|á|a\u{301}|a\0|ä|ae|æ|ß|s|SS|и|й|и\u{306}|ｱ|あ|가|\u{1100}\u{1161}|一|⼀|丁|😀|😁|\u{fffd}|𝐀|㈠|(一)".split('|'));
    for flavor in flavors().await {
        let collations = match flavor {
            Flavor::MySql => &["utf8mb4_0900_ai_ci", "utf8mb4_bin"][..],
            Flavor::MariaDb => &["utf8mb4_general_ci", "utf8mb4_unicode_ci", "latin1_german2_ci"],
        };
        let mut database = Database::create(flavor, "SET sql_mode = ''").await;
        for name in collations {
            let rows = Vec::from_iter(
                texts
                    .iter()
                    .enumerate()
                    .map(|(index, text)| format!("({index}, {})", quote_literal(text))),
            )
            .join(", ");
            let sql = format!(
                "CREATE TABLE {name} (n int PRIMARY KEY, v varchar(5), id varchar(5) UNIQUE, p varchar(5), FOREIGN KEY (p) \
                 REFERENCES {name} (id) ON DELETE CASCADE) COLLATE {name}; INSERT INTO {name} (n, v) VALUES {rows}"
            );
            database.sql(&sql).await;
        }
        let mut follower = Follower::start(&mut database).await;
        follower.read_log(&mut database).await;
        for name in collations {
            let folder = Folder::new(
                follower
                    .foldings
                    .iter()
                    .find(|folding| folding.name == *name)
                    .expect(name),
            );
            let stored = database.sql(&format!("SELECT v FROM {name} ORDER BY n")).await;
            let folded = Vec::from_iter(stored.iter().map(|text| folder.fold(text.as_bytes())));
            let first_equal = folded
                .iter()
                .map(|text| folded.iter().position(|other| other == text).unwrap().to_string());
            let sql = format!(
                "SELECT min(b.n) FROM {name} a JOIN {name} b ON strcmp(a.v, b.v) = 0 GROUP BY a.n ORDER BY a.n"
            );
            assert_eq!(Vec::from_iter(first_equal), database.sql(&sql).await, "{name}");
        }
    }
}

/// Returns the script's statements, and the errors and warnings.
async fn validate(database: &Database) -> (String, Vec<String>) {
    let (connector, mut results) = (
        connector(database.flavor),
        (plugin(database.flavor).config_def)().validate(&database.config),
    );
    let warnings = connector
        .validate_with_warnings(&database.config, &mut results)
        .await;
    let messages = Vec::from_iter(
        results
            .into_iter()
            .flat_map(|result| result.errors)
            .chain(warnings.into_iter().map(|warning| warning.message)),
    );
    let recommended = connector
        .recommended_values()
        .into_iter()
        .find(|(key, _)| key == "copy.ordered");
    let preparation: serde_json::Value =
        serde_json::from_str(&recommended.unwrap_or_else(|| panic!("{messages:?}")).1[0]).unwrap();
    let script = preparation["script"]
        .as_str()
        .unwrap()
        .replace('\0', &format!("'{}'", database.name));
    (
        Vec::from_iter(script.lines().filter(|line| !line.starts_with("--"))).join(" "),
        messages,
    )
}

#[tokio::test]
async fn printed_grants_prepare_a_user_without_privileges() {
    for flavor in flavors().await {
        let sql = format!(
            "{TABLE}; CREATE TABLE _t_old LIKE t; CREATE VIEW w AS SELECT 1; CREATE USER @ IDENTIFIED BY 'secret'"
        );
        let mut database = Database::create(flavor, &sql).await;
        database.set(&[
            ("copy.ordered", "true"),
            ("database.user", "@"),
            ("snapshot.locking.mode", "minimal"),
        ]);
        let (script, _) = validate(&database).await;
        assert!(!script.contains("LOCK TABLES"), "{script}");
        database
            .sql(&format!("{script} CREATE TABLE m (n int) ENGINE=MyISAM"))
            .await;
        let (script, _) = validate(&database).await;
        assert!(script.starts_with("GRANT LOCK TABLES"), "{script}");
        database.sql(&script).await;
        let (script, messages) = validate(&database).await;
        assert_eq!(script, "");
        assert!(
            matches!(&messages[..], [shadow, _] if shadow.contains("._t_old will not be copied")),
            "{messages:?}"
        );

        database.set(&[("table.include.list", "@.t,@.m,@._t_old")]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        let sql = "CREATE TABLE @_other.p (id int PRIMARY KEY); ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES @_other.p (id) ON DELETE CASCADE";
        database.sql(sql).await;
        follower
            .until(|follower| follower.replica("t").table.withheld.is_some())
            .await;
        database
            .run_advised_sql(&follower.replica("t").table.withheld.clone().unwrap().fix)
            .await;
        database.sql("INSERT INTO t VALUES (1, NULL)").await;
        // A new run rechecks the privileges at once.
        follower.restart(&mut database).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(
            (follower.replica("t").rows.len(), follower.replicas.len()),
            (1, 3)
        );
        database.sql("DROP USER @").await;
    }
}

#[tokio::test]
async fn recreated_table_is_announced_before_its_old_copy_is_dropped() {
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    let old = follower.replica("t").table.id;
    database
        .sql(&format!("DROP TABLE t; {TABLE}; INSERT INTO t VALUES (2, 7)"))
        .await;
    follower
        .until(|follower| follower.dropped.contains_key(&old))
        .await;
    let new = follower.replica("t").table.id;
    assert_eq!(follower.dropped[&old], [new]);
    follower.assert_equal(&mut database).await;
}

#[tokio::test]
async fn validation_names_the_attributes_that_a_copy_lacks() {
    if !has_mysql().await {
        return;
    }
    let tables = "CREATE TABLE f (v text, FULLTEXT (v) WITH PARSER ngram); CREATE TABLE z (v int ZEROFILL); \
        CREATE TABLE s (v point /*!80003 SRID 4326 */); CREATE TABLE plain (v text, p point, FULLTEXT (v))";
    let mut database = Database::create(Flavor::MySql, tables).await;
    database.set(&[("copy.ordered", "true")]);
    let found = findings(database.flavor, &database.config).await.join("\n");
    let has_srid = database.connect().await.server_version() >= 80_003;
    assert!(
        found.contains(".f will be copied without its full-text parser"),
        "{found}"
    );
    assert!(found.contains(".z will be copied without `ZEROFILL`"), "{found}");
    assert_eq!(
        found.contains(".s will be copied without the `SRID`"),
        has_srid,
        "{found}"
    );
    assert!(!found.contains(".plain"), "{found}");
}

#[tokio::test]
async fn validation_explains_capital_letters_only_if_the_server_folds_names() {
    let folding = Database::private(Flavor::MariaDb, "--lower-case-table-names=1", TABLE).await;
    let exact = Database::create(Flavor::MariaDb, TABLE).await;
    for (mut database, folds) in [(folding, true), (exact, false)] {
        for (list, expected) in [(r"(?-i)@\.T", folds), (r"(?-i)@\.t", false), (r"@\.T", false)] {
            database.set(&[("copy.ordered", "true"), ("table.include.list", list)]);
            let found = findings(database.flavor, &database.config).await.join("\n");
            assert_eq!(found.contains("in lower case"), expected, "{list}: {found}");
        }
    }
}
