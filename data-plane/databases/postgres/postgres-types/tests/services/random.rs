//! Property tests in which the server generates seeded random values, and computes the expected result itself.

use towpath_connect::data::java_text;
use towpath_postgres_types::Converter;

use crate::database::{Database, options};

const ROWS: usize = 1000;
const INSTANT: &str =
    "'4000-01-01 BC'::timestamp + (random() * 4e6)::int * '1 day'::interval + random() * '24:00'::interval";
const MODERN: &str =
    "'1000-01-01'::timestamp + (random() * 3e6)::int * '1 day'::interval + random() * '24:00'::interval";
const NUMBER: &str =
    "round((random() - 0.5)::numeric * 10::numeric ^ (random() * 30)::int, (random() * 6)::int)";
const WORD: &str =
    r#"translate(left(md5(random()::text), (random() * 6)::int), '0123456789', ' ,"\{}é=>''')"#;

/// A type with its modifier, settings, the expression for a value `v`, and Java's `toString` of the expected result.
fn properties() -> Vec<(&'static str, i32, &'static str, String, &'static str)> {
    let micros = "(extract(epoch FROM v::date)::numeric * 1e6 + round(extract(epoch FROM v::time)::numeric * 1e6))::int8";
    let money = "((random() - 0.5) * 10 ^ (random() * 16))::numeric::money";
    let iso = r#"to_char(v, 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;
    let numeric_40_6 = (40 << 16 | 6) + 4;
    vec![
        ("int8", -1, "", "hashtextextended(random()::text, 0) >> (random() * 63)::int".into(), "v"),
        ("date", -1, "", format!("({INSTANT})::date"), "v - '1970-01-01'"),
        ("time", -1, "", format!("({INSTANT})::time"), "round(extract(epoch FROM v)::numeric * 1e6)"),
        ("timestamp", -1, "", INSTANT.into(), micros),
        ("timestamptz", -1, "", format!("({MODERN})::timestamptz"), iso),
        ("timetz", -1, "", format!("(({INSTANT})::time || '-' || (random() * 15)::int || ':30:07')::timetz"), "replace((v AT TIME ZONE 'UTC')::text, '+00', 'Z')"),
        ("numeric", numeric_40_6, "", NUMBER.into(), "round(v, 6)"),
        ("numeric", numeric_40_6, "decimal.handling.mode=string", NUMBER.into(), "round(v, 6)"),
        ("money", -1, "", money.into(), "v::numeric"),
        ("money", -1, "money.fraction.digits=1", money.into(), "round(v::numeric, 1)"),
        ("bytea", -1, "binary.handling.mode=base64", format!("convert_to({WORD}, 'UTF8')"), "encode(v, 'base64')"),
        ("_text", -1, "", format!("ARRAY[[{WORD}, NULL], [{WORD}, {WORD}]]"), "'[' || array_to_string(v, ', ', 'null') || ']'"),
        ("hstore", -1, "", format!("hstore({WORD}, {WORD})"), "replace(hstore_to_json(v)::text, '\": \"', '\":\"')"),
        (
            "interval",
            -1,
            "interval.handling.mode=string",
            "make_interval(0, (random() * 60 - 30)::int, 0, (random() * 4 - 2)::int, 0, 0, (random() * 4e6 - 2e6)::int / 4.0)".into(),
            "format('P%sY%sM%sDT%sH%sM%sS', date_part('year', v), date_part('month', v), date_part('day', v), \
             date_part('hour', v), date_part('minute', v), date_part('second', v))",
        ),
    ]
}

#[tokio::test]
async fn parsed_random_values_match_the_server_results() {
    let mut database = Database::create("random").await;
    database
        .run("CREATE EXTENSION hstore; SELECT setseed(0.32)")
        .await;
    for (name, modifier, settings, value, expected) in properties() {
        let converter = Converter::for_type(name, modifier, &options(settings)).unwrap();
        let sql = format!(
            "SELECT v, {expected} FROM (SELECT {value} AS v FROM generate_series(1, {ROWS})) AS random"
        );
        let rows = database.connection.query(&sql).await.unwrap();
        assert_eq!(rows.len(), ROWS);
        for row in &rows {
            let parsed = converter.convert(row.cells().next().unwrap(), row.buffer());
            let parsed = parsed.map(|value| java_text::to_string(&value));
            assert_eq!(
                parsed.as_deref(),
                Ok(row.text(1).unwrap()),
                "{name} {:?}",
                row.text(0)
            );
        }
    }
}
