//! Tests resumable loads. The follower keeps no journal, so a table changes only where a test expects that.

use towpath_copy::messages::ScanRequest;
use towpath_mysql_wire::Flavor;

use super::follower::Follower;
use crate::support::{Database, flavors};

/// Fills a chunk, so that every key becomes a cursor.
const PADDING: &str = "repeat('x', 900)";
const TEXTS: &str = r"''|'a'|'a\t'|'a b'|'B'|'c''d'|'c\\'|'é'|'Z'";

async fn start(database: &mut Database) -> Follower {
    database.set(&[
        ("copy.scan.min.bytes", "0"),
        ("copy.scan.max.ms", "0"),
        ("copy.record.max.bytes", "1024"),
    ]);
    let mut follower = Follower::start(database).await;
    follower.accepts_scans = true;
    follower.until(|follower| !follower.replicas.is_empty()).await;
    follower
}

#[tokio::test]
async fn scans_read_each_row_once_and_other_keys_keep_one_snapshot() {
    let times = "0|'2020-01-01'|'2020-01-01 00:00:00.001'";
    for flavor in flavors().await {
        let mut cases = vec![
            (
                "bigint unsigned",
                "k",
                "0|18446744073709551614|18446744073709551615",
                true,
            ),
            ("decimal(30,25)", "k", "-0.5|1|1.0000000000000000000000001", true),
            ("varchar(9) CHARSET utf8mb4", "k", TEXTS, true),
            ("char(9) CHARSET utf8mb4", "k", TEXTS, true),
            ("char(9) CHARSET latin1", "k", TEXTS, true),
            ("varbinary(2)", "k", "''|0x00|0x20|0xff00", true),
            (
                "date",
                "k",
                "0|'0001-01-01'|'0020-00-00'|'2020-00-00'|'2020-01-01'",
                true,
            ),
            (
                "datetime",
                "k",
                "0|'0000-00-00 10:11:12'|'0020-00-00'|'0020-01-00 01:00'",
                true,
            ),
            ("datetime(3)", "k", times, true),
            ("timestamp(3)", "k", times, true),
            ("int", "n, k", "4|-3|2|1|0", true),
            ("float", "k", "0.1|0.2", false),
            ("enum('b','a')", "k", "1|2", false),
            ("varchar(9)", "k(1)", "'ab'|'b'", false),
            ("varchar(9) CHARSET sjis", "k", "'a'|'b'", false),
        ];
        if flavor == Flavor::MariaDb {
            let values = "'00000002-0000-1000-8000-000000000001'|'00000001-0000-1000-8000-000000000002'|\
                          '00000001-0000-4000-8000-000000000003'";
            cases.push(("uuid", "k", values, true));
            cases.push(("char(9) COLLATE utf8mb4_nopad_bin", "k", TEXTS, false));
        }
        let mut database = Database::create(flavor, "SET sql_mode = ''").await;
        for (table, (kind, key, values, _)) in cases.iter().enumerate() {
            let rows = values.split('|').enumerate();
            let rows = Vec::from_iter(rows.map(|(n, value)| format!("({PADDING}, {value}, {n} % 2)")));
            let sql = format!(
                "CREATE TABLE t{table} (v text, k {kind}, n int, PRIMARY KEY ({key})); INSERT INTO t{table} VALUES {}",
                rows.join(", ")
            );
            database.sql(&sql).await;
        }
        let mut follower = start(&mut database).await;
        // Each scan opens several connections, so each table gets its own deadline.
        for count in 1..=cases.len() {
            follower
                .until(|follower| follower.replicas.values().filter(|one| one.loads > 0).count() >= count)
                .await;
        }
        follower.assert_equal(&mut database).await;
        for (table, (kind, .., is_scanned)) in cases.iter().enumerate() {
            let offers = follower.replica(&format!("t{table}")).offers;
            assert_eq!(offers, u32::from(*is_scanned), "{flavor:?} {kind}");
        }
    }
}

#[tokio::test]
async fn scans_resume_after_a_restart_ignore_growth_and_refuse_other_requests() {
    let create =
        "CREATE TABLE t (k varchar(9) COLLATE utf8mb4_bin PRIMARY KEY); INSERT INTO t VALUES ('a'), ('B')";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, create).await;
        let mut follower = start(&mut database).await;
        follower.assert_equal(&mut database).await;
        let at_end = follower.replica("t").request.clone().unwrap();

        database.sql("INSERT INTO t VALUES ('A2'), ('z')").await;
        follower.restart(&mut database).await;
        follower.catch_up(&mut database).await;
        follower.replica("t").request_scan(at_end.clone());
        follower.assert_equal(&mut database).await;
        assert_eq!(follower.replica("t").offers, 1);

        database
            .sql("ALTER TABLE t MODIFY k varchar(9) COLLATE utf8mb4_general_ci")
            .await;
        follower.catch_up(&mut database).await;
        let malformed = ScanRequest {
            cursor: "?".into(),
            ..ScanRequest::default()
        };
        let by_key = ScanRequest {
            keys: vec!["\x03a".into()],
            ..ScanRequest::default()
        };
        for request in [at_end, malformed, by_key] {
            let offers = follower.replica("t").offers;
            follower.replica("t").request_scan(request);
            follower.assert_equal(&mut database).await;
            assert_eq!(follower.replica("t").offers, offers + 1);
        }
    }
}
