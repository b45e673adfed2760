//! Tests row conditions.

use towpath_copy::keys::WHERE;
use towpath_mysql_wire::Flavor;

use super::follower::Follower;
use crate::support::{Database, connector, flavors, plugin};

/// Returns the cases whose types or collations only this server has.
fn flavor_cases(flavor: Flavor) -> Vec<(&'static str, &'static str, &'static str, &'static str)> {
    let no_pad = match flavor {
        Flavor::MySql => [
            "char(9) COLLATE utf8mb4_0900_ai_ci",
            "char(9) COLLATE utf8mb4_0900_bin",
        ],
        Flavor::MariaDb => [
            "char(9) COLLATE utf8mb4_general_nopad_ci",
            "char(9) COLLATE utf8mb4_nopad_bin",
        ],
    };
    let mut cases = Vec::from(no_pad.map(|kind| (kind, "NOT IN ('draft ', 'a')", "'draft '", "'a '")));
    if flavor == Flavor::MariaDb {
        cases.push((
            "uuid",
            "= 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'",
            "'a0eebc999c0b4ef8bb6d6bb9bd380a11'",
            "uuid()",
        ));
    }
    cases
}

#[tokio::test]
async fn stream_loads_and_verification_select_the_same_rows_of_each_type() {
    for flavor in flavors().await {
        // The type, the test, a value that passes it, and one that does not.
        let mut cases = vec![
            ("bigint unsigned", "IN (-2, 18446744073709551615)", "~0", "~1"),
            ("int zerofill", "<> 1", "2", "NULL"),
            ("bool", "= true", "1", "2"),
            ("bit(1)", "IN (true, 2)", "1", "0"),
            ("varchar(9) CHARSET latin1", r"= 'é''\;'", r"'É''\\;'", r"'é'';'"),
            ("varchar(9) COLLATE utf8mb4_bin", "= ''", "' '", "'a'"),
            ("varchar(9)", "<> 'draft'", "'drafts'", "'Dräft'"),
            (
                "varchar(9) COLLATE utf8mb4_unicode_ci",
                "= 'strasse'",
                "'Straße '",
                "'Straßen'",
            ),
            (
                "varchar(9) COLLATE utf8mb4_roman_ci",
                "= 'iulius'",
                "'JVLIVS'",
                "'julia'",
            ),
            ("varchar(9) CHARSET latin1", "<> '€'", "'?'", "'€'"),
            (
                "char(9) COLLATE utf8mb4_general_ci",
                "<> 'draft '",
                "'drafts'",
                "'draft'",
            ),
            ("char(3) CHARSET utf16", "= 'a'", "'á '", "'é'"),
            ("enum('2','1')", "<> '1'", "'invalid'", "'1'"),
            ("datetime", "IS NULL", "NULL", "0"),
            ("timestamp NULL", "IS NOT NULL", "0", "NULL"),
            ("varchar(9)", "NOT IN ('a', 'b')", "'c'", "NULL"),
            ("int", "< -1 OR v IS NULL", "NULL", "-1"),
            ("bigint unsigned", "> 18446744073709551614", "~0", "~1"),
            ("bit(4)", "> 2", "10", "2"),
            ("decimal(5, 2) zerofill", "BETWEEN -0.5 AND 1.005", "1", "1.01"),
            ("decimal(5, 2)", "IN (1.005, 2)", "2", "1.01"),
            ("date NOT NULL", "< '0001-01-01'", "0", "'2026-00-00'"),
            ("date", ">= '2026-01-31'", "'2026-02-00'", "'2026-01-00'"),
            (
                "datetime",
                "< '2026-01-31 00:00:00.4'",
                "'2026-01-31'",
                "'2026-01-31 00:00:01'",
            ),
            (
                "datetime(6)",
                "> '2026-01-31'",
                "'2026-01-31 00:00:00.000001'",
                "'2026-01-31'",
            ),
            (
                "timestamp(3) NULL",
                "BETWEEN '1970-01-02 02:00+02' AND '2100-01-01 00:00Z'",
                "from_unixtime(86400)",
                "from_unixtime(86399.999)",
            ),
        ];
        cases.extend(flavor_cases(flavor));
        let mut database = Database::create(flavor, "SET sql_mode = ''").await;
        let mut rules = String::new();
        let mut changes = Vec::new();
        for (n, (kind, test, yes, no)) in cases.iter().enumerate() {
            let key = ["PRIMARY KEY", ""][n % 2];
            let sql = format!(
                "CREATE TABLE t{n} (v {kind}, id int {key}, KEY (v, id)); \
                 INSERT INTO t{n} VALUES ({yes}, 1), ({no}, 2), ({yes}, 3), ({no}, 4), ({yes}, 5)"
            );
            database.sql(&sql).await;
            rules += &format!("t{n}: v {test};");
            changes.push(format!(
                "UPDATE t{n} SET v = {no}, id = 8 WHERE id = 1; UPDATE t{n} SET v = {yes}, id = 1 WHERE id = 2; \
                 DELETE FROM t{n} WHERE id IN (3, 4); INSERT INTO t{n} VALUES ({yes}, 6), ({no}, 7); UPDATE t{n} SET id = id + 10"
            ));
        }
        database.set(&[(WHERE, &rules), ("column.exclude.list", r".*\.v")]);
        let mut follower = Follower::start(&mut database).await;
        for (sql, expected) in [
            ("DO 1", ["1", "3", "5"]),
            (&changes.join("; "), ["11", "15", "16"]),
        ] {
            database.sql(sql).await;
            follower.assert_equal(&mut database).await;
            for (n, case) in cases.iter().enumerate() {
                let replica = follower.replica(&format!("t{n}"));
                assert_eq!(replica.lines(), expected, "{flavor:?} {case:?}");
                assert_eq!(replica.loads, 1);
            }
        }
    }
}

#[tokio::test]
async fn scan_pauses_and_advances_without_a_matching_row() {
    for flavor in flavors().await {
        let mut database = Database::create(
            flavor,
            "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)",
        )
        .await;
        for bit in 0..16 {
            let sql = format!("INSERT INTO t SELECT id + (1 << {bit}) FROM t LIMIT 16384");
            database.sql(&sql).await;
        }
        database.set(&[
            (WHERE, "t: id IN (40000, 40001, 40002, 44099)"),
            ("copy.scan.min.bytes", "0"),
            ("copy.scan.max.ms", "0"),
        ]);
        let mut follower = Follower::start(&mut database).await;
        follower.accepts_scans = true;
        let has_cursor = |follower: &mut Follower| {
            let mut requests = follower.replicas.values().flat_map(|one| &one.request);
            requests.any(|request| !request.cursor.is_empty())
        };
        follower.until(has_cursor).await;
        assert!(follower.replica("t").rows.is_empty());
        follower.catch_up(&mut database).await;
        assert_eq!(
            follower.replica("t").lines(),
            ["40000", "40001", "40002", "44099"]
        );
    }
}

#[tokio::test]
async fn rule_that_follows_a_rename_protects_the_earlier_changes_too() {
    for flavor in flavors().await {
        let mut database = Database::create(
            flavor,
            "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE other (id int)",
        )
        .await;
        database.set(&[(WHERE, "t: id = 1")]);
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        follower.kill();
        database
            .sql("INSERT INTO t VALUES (1), (2); RENAME TABLE t TO u")
            .await;
        for (rules, rows) in [("u: id = 1", "1"), ("", "1,2")] {
            database.set(&[(WHERE, rules)]);
            follower.restart(&mut database).await;
            follower.assert_equal(&mut database).await;
            assert_eq!(follower.replica("u").lines().join(","), rows);
            assert_eq!(follower.replica("u").table.condition == 0, rules.is_empty());
        }
        assert_eq!(follower.received_changes, 0);
        assert_eq!(follower.replica("other").loads, 1);
    }
}

#[tokio::test]
async fn validation_finds_rows_that_the_server_reads_differently() {
    for flavor in flavors().await {
        let mut database = Database::create(
            flavor,
            "SET sql_mode = ''; \
              CREATE TABLE t (id int PRIMARY KEY, s varchar(9) CHARSET latin1, p varchar(9) COLLATE utf8mb4_bin, class text, d date NOT NULL); \
              INSERT INTO t VALUES (1, 'live', 'live', 'App\\\\Post', '2026-01-01'), (2, 'Live', 'live ', NULL, 0)",
        )
        .await;
        for (condition, expected) in [
            ("s = 'LIVE'", None),
            ("p <> 'live'", Some("no row of table")),
            (r"class = 'App\\Post'", Some(r"write 'App\Post' in the condition")),
            (r"class = 'App\Post'", None),
            ("d IS NOT NULL", None),
            ("d < '0001-01-01'", None),
            ("s <> '€'", None),
            ("id > 2", Some("no row of table")),
        ] {
            database.set(&[("copy.ordered", "true"), (WHERE, &format!("t: {condition}"))]);
            let mut results = (plugin(flavor).config_def)().validate(&database.config);
            let warnings = connector(flavor)
                .validate_with_warnings(&database.config, &mut results)
                .await;
            let found = warnings.iter().filter(|warning| warning.key == WHERE);
            let found: String = found.map(|warning| warning.message.as_str()).collect();
            assert_eq!(
                !found.is_empty(),
                expected.is_some(),
                "{flavor:?} {condition}: {found}"
            );
            assert!(
                found.contains(expected.unwrap_or_default()),
                "{flavor:?} {condition}: {found}"
            );
        }
    }
}

#[tokio::test]
async fn constant_that_the_character_set_cannot_hold_is_refused() {
    for flavor in flavors().await {
        let mut database = Database::create(
            flavor,
            "CREATE TABLE t (id int PRIMARY KEY, l text CHARSET latin1, a char(9) CHARSET ascii, \
             m text CHARSET utf8mb3, j text CHARSET sjis, u text CHARSET utf16)",
        )
        .await;
        for (condition, is_refused) in [
            ("l NOT IN ('draft', '日本')", true),
            ("l NOT IN ('??', 'é€')", false),
            ("a = 'é'", true),
            ("m <> '😀'", true),
            ("m <> '日本'", false),
            ("j <> '한'", true),
            ("j <> 'a日本'", false),
            ("u <> '😀'", false),
        ] {
            database.set(&[("copy.ordered", "true"), (WHERE, &format!("t: {condition}"))]);
            let mut results = (plugin(flavor).config_def)().validate(&database.config);
            let warnings = connector(flavor)
                .validate_with_warnings(&database.config, &mut results)
                .await;
            let found = format!("{results:?} {warnings:?}");
            assert_eq!(
                found.contains("character set cannot hold"),
                is_refused,
                "{flavor:?} {condition}"
            );
        }
    }
}

#[tokio::test]
async fn null_test_that_could_match_a_zero_date_is_refused() {
    for flavor in flavors().await {
        let mut database = Database::create(
            flavor,
            "SET sql_mode = ''; CREATE TABLE t (id int PRIMARY KEY, d date NOT NULL, at datetime NOT NULL); \
             INSERT INTO t VALUES (1, 0, 0), (2, '2026-01-01', '2026-01-01')",
        )
        .await;
        for column in ["d", "at"] {
            database.set(&[
                ("copy.ordered", "true"),
                (WHERE, &format!("t: {column} IS NULL OR id = 9")),
            ]);
            let mut results = (plugin(flavor).config_def)().validate(&database.config);
            let warnings = connector(flavor)
                .validate_with_warnings(&database.config, &mut results)
                .await;
            let found = format!("{results:?} {warnings:?}");
            assert!(
                found.contains(&format!("write `{column} < ")),
                "{flavor:?} {found}"
            );
        }

        database.set(&[(WHERE, "t: at < '0001-01-01'")]);
        let mut follower = Follower::start(&mut database).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("t").rows.len(), 1);
    }
}
