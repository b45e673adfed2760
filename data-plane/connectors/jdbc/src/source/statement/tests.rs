//! Tests the exact SQL that is generated for each mode.

use super::*;
use crate::keys::Flavour;
use towpath_connect::ConfigMap;

fn settings(url: &str, mode: &str, more: &[(&str, &str)]) -> Settings {
    let mut config: ConfigMap = [
        ("connection.url", url),
        ("mode", mode),
        ("topic.prefix", "p"),
        ("timestamp.column.name", "updated,created"),
        ("incrementing.column.name", "id"),
    ]
    .into_iter()
    .collect();
    for (key, value) in more {
        config.insert(*key, *value);
    }
    Settings::parse(Flavour::Confluent, &config).unwrap()
}

const MYSQL: &str = "jdbc:mysql://h/news";
const POSTGRES: &str = "jdbc:postgresql://h/news";
const SQLITE: &str = "jdbc:sqlite:/news.db";

fn at(seconds: i64) -> Moment {
    Moment::new(seconds, 0)
}

fn range(id: Option<i64>, time: Option<i64>) -> Range {
    Range {
        after: Position {
            incrementing: id,
            timestamp: time.map(at),
        },
        before: at(100),
        up_to: None,
    }
}

fn table() -> TableId {
    TableId {
        container: Some("news".to_owned()),
        name: "articles".to_owned(),
    }
}

fn cursor(times: &[&str]) -> Cursor {
    Cursor {
        incrementing: Some("id".to_owned()),
        timestamps: times.iter().map(|&time| time.to_owned()).collect(),
    }
}

fn for_table(settings: &Settings, times: &[&str], range: &Range) -> (String, Vec<Bind>) {
    let statement = build(settings, Some(&table()), &cursor(times), range);
    (statement.sql, statement.binds)
}

#[test]
fn bulk_mode_selects_all_rows() {
    let (sql, binds) = for_table(&settings(MYSQL, "bulk", &[]), &[], &range(None, None));
    assert_eq!((sql.as_str(), binds), ("SELECT * FROM `news`.`articles`", vec![]));
}

#[test]
fn incrementing_mode_selects_ids_above_the_offset_in_ascending_order() {
    let settings = settings(MYSQL, "incrementing", &[]);
    let (sql, binds) = for_table(&settings, &[], &range(None, None));
    assert_eq!(
        sql,
        "SELECT * FROM `news`.`articles` WHERE `id` IS NOT NULL ORDER BY `id` ASC"
    );
    assert_eq!(binds, []);
    let mut range = range(Some(7), None);
    let (sql, binds) = for_table(&settings, &[], &range);
    assert_eq!(
        sql,
        "SELECT * FROM `news`.`articles` WHERE `id` > ? ORDER BY `id` ASC"
    );
    assert_eq!(binds, [Bind::Integer(7)]);
    range.up_to = Some(9);
    let (sql, binds) = for_table(&settings, &[], &range);
    assert!(sql.contains("WHERE `id` > ? AND `id` <= ? ORDER"), "{sql}");
    assert_eq!(binds, [Bind::Integer(7), Bind::Integer(9)]);
}

#[test]
fn timestamp_mode_selects_rows_between_the_offset_and_now() {
    let settings = settings(POSTGRES, "timestamp", &[]);
    let (sql, binds) = for_table(&settings, &["updated"], &range(None, None));
    assert_eq!(
        sql,
        "SELECT * FROM \"news\".\"articles\" WHERE \"updated\" < $1 ORDER BY \"updated\" ASC"
    );
    assert_eq!(binds, [Bind::End(at(100))]);
    let (sql, binds) = for_table(&settings, &["updated", "created"], &range(None, Some(5)));
    assert!(
        sql.ends_with(
            "WHERE COALESCE(\"updated\",\"created\") > $1 AND COALESCE(\"updated\",\"created\") < $2 \
             ORDER BY COALESCE(\"updated\",\"created\") ASC"
        ),
        "{sql}"
    );
    assert_eq!(binds, [Bind::Moment(at(5)), Bind::End(at(100))]);
}

#[test]
fn timestamp_incrementing_mode_breaks_timestamp_ties_by_id() {
    let settings = settings(POSTGRES, "timestamp+incrementing", &[]);
    let (sql, binds) = for_table(&settings, &["t"], &range(Some(3), Some(5)));
    assert_eq!(
        sql,
        "SELECT * FROM \"news\".\"articles\" WHERE \"t\" < $1 AND ((\"t\" = $2 AND \"id\" > CAST($3 AS bigint)) OR \
         \"t\" > $4) ORDER BY \"t\",\"id\" ASC"
    );
    let five = Bind::Moment(at(5));
    assert_eq!(binds, [Bind::End(at(100)), five, Bind::Integer(3), five]);
    let (sql, binds) = for_table(&settings, &["t"], &range(None, None));
    assert!(sql.contains("WHERE \"t\" < $1 ORDER"), "{sql}");
    assert_eq!(binds, [Bind::End(at(100))]);
    let (sql, binds) = for_table(&settings, &["t"], &range(None, Some(5)));
    assert!(sql.contains("\"t\" < $1 AND \"t\" >= $2 ORDER"), "{sql}");
    assert_eq!(binds, [Bind::End(at(100)), five]);
}

#[test]
fn initial_mysql_timestamp_query_excludes_zero_dates() {
    let settings = settings(MYSQL, "timestamp", &[]);
    let (sql, binds) = for_table(&settings, &["t"], &range(None, None));
    assert!(sql.contains("WHERE `t` > ? AND `t` < ? ORDER"), "{sql}");
    let civil = |bind: &Bind| match bind {
        Bind::Moment(moment) => towpath_java_time::moment::Wall(*moment).civil().year,
        other => panic!("{other:?}"),
    };
    assert_eq!(civil(&binds[0]), 1);
}

#[test]
fn sqlite_query_normalizes_timestamps_before_comparing_them() {
    let settings = settings(SQLITE, "timestamp", &[]);
    let bare = TableId {
        container: None,
        name: "articles".to_owned(),
    };
    let statement = build(&settings, Some(&bare), &cursor(&["t"]), &range(None, Some(5)));
    let time = format!("{MOMENT_FUNCTION}(`t`)");
    assert_eq!(
        statement.sql,
        format!("SELECT * FROM `articles` WHERE {time} > ? AND {time} < ? ORDER BY {time} ASC")
    );
}

#[test]
fn custom_query_is_wrapped_in_a_subquery_except_in_bulk_mode() {
    let query = (
        "query",
        "SELECT a.id, b.x FROM a JOIN b USING (id) WHERE a.y = 1 ORDER BY b.x;",
    );
    let text = query.1.trim_end_matches(';');
    let for_query = |mode| {
        let settings = settings(POSTGRES, mode, &[query]);
        build(&settings, None, &cursor(&["t"]), &range(Some(7), None)).sql
    };
    assert_eq!(for_query("bulk"), text);
    assert_eq!(
        for_query("incrementing"),
        format!(
            "SELECT * FROM ({text}\n) AS \"query_rows\" WHERE \"id\" > CAST($1 AS bigint) ORDER BY \"id\" ASC"
        )
    );
}

#[test]
fn query_limit_is_applied_after_the_offset_filter() {
    let query = ("query", "SELECT id FROM a ORDER BY id LIMIT 2");
    let for_query = |more: &[(&str, &str)]| {
        let settings = settings(MYSQL, "incrementing", &[&[query], more].concat());
        build(&settings, None, &cursor(&[]), &range(Some(7), None)).sql
    };
    let expected =
        "SELECT * FROM (SELECT id FROM a ORDER BY id\n) AS `query_rows` WHERE `id` > ? ORDER BY `id` ASC";
    assert_eq!(for_query(&[]), format!("{expected} LIMIT 2"));
    assert_eq!(
        for_query(&[("query.suffix", "LIMIT 5")]),
        format!("{expected} LIMIT 5")
    );
}

#[test]
fn query_suffix_is_appended_and_identifier_quoting_can_be_disabled() {
    let more = [("query.suffix", "LIMIT 5"), ("quote.sql.identifiers", "NEVER")];
    let (sql, _) = for_table(&settings(MYSQL, "incrementing", &more), &[], &range(None, None));
    assert_eq!(
        sql,
        "SELECT * FROM news.articles WHERE id IS NOT NULL ORDER BY id ASC LIMIT 5"
    );
    let (sql, _) = for_table(&settings(MYSQL, "bulk", &more), &[], &range(None, None));
    assert_eq!(sql, "SELECT * FROM news.articles LIMIT 5");
}
