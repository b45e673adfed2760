//! Tests `lossy.type.handling.mode=string` against the server's own text, in snapshots and in the stream.

use towpath_connect::data::validate;
use towpath_connect::{Type, Value};
use towpath_postgres_types::{Catalog, Described, ValueError};
use towpath_postgres_wire::{Cell, Message, Tuple, quote_literal};

use crate::database::{Database, options};

const LOSSLESS: &str = "lossy.type.handling.mode=string unavailable.value.placeholder=?";
const DECLARED_TYPE: &str = "__towpath.source.column.type";

/// Each line has a column's type, its value, and the declared type that the schema should have.
const TEXTS: &str = r#"interval day to second(3) | '-1 days +02:03:04.5' | interval day to second(3)
interval | '1 year 2 mons -3 days' | interval
timetz(2) | '24:00:00+05:30' | time(2) with time zone
bit(1) | '0' | bit(1)
bit(12) | '000000000101' | bit(12)
varbit(1) | '' | bit varying(1)
numeric | '1.500' | numeric
amount | 'NaN' | numeric
numeric(10,2) | 'NaN' | numeric(10,2)
numeric(10,2) | 1.5 | numeric(10,2)
point | '(0.1,-0)' | point
path | '[(1,2),(3,4)]' | path
geometry | '0101000020E6100000' | geometry
vector(3) | '[1,2,3]' | vector(3)
pair | ROW(1, 'a "b"') |
regclass | 'pg_class' | regclass
pg_lsn | '16/B374D848' | pg_lsn
int2vector | '1 2' | int2vector
tsquery | 'a & !b' | tsquery
tstzrange | '[2024-01-02 03:04+05,)' | tstzrange
"char" | 'x' | "char"
code | 'abc' | character varying(5)
json | '{"a":  1.0}' | json
feeling | 'it''s' |
date[] | '{"0044-03-15 BC",infinity,NULL}' | date[]
timestamptz(3)[] | '{"12345-06-07 08:09+02"}' | timestamp(3) with time zone[]
float8[] | '{-0,NaN,0.1,NULL}' | double precision[]
boolean[] | '{t,NULL}' | boolean[]
prices | '{1.5,NaN}' | numeric(6,2)[]
net_price[] | '{1.5}' | numeric(6,2)[]
pair[] | ARRAY[ROW(1, 'a')::pair] |
other.quantity[] | '{1}' | integer[]
int[][] | '[0:1][1:1]={{1},{NULL}}' | integer[]
grid | '{{1},{2}}' | integer[]
other.ltree | 'a.b' | ltree"#;

/// Each line has a column's type, its value, the declared type, and the converted value or the error.
const STRUCTURED: &str = r#"int2[] | '{1,NULL}' | smallint[] | Ok(Array([Int16(1), Null]))
varchar(20)[] | '{"NULL",NULL,"{"}' | character varying(20)[] | Ok(Array([String("NULL"), Null, String("{")]))
mood[] | '{sad,NULL}' | | Ok(Array([String("sad"), Null]))
int[] | '{{1},{2}}' | integer[] | Err(Dimensions)
text[] | '[0:0]={a}' | text[] | Err(Dimensions)
float8 | '-0' | double precision | Ok(Float64(-0.0))
real | 'NaN' | real | Ok(Float32(NaN))
date | '0001-12-31 BC' | date | Ok(Int32(-719163))
time | '24:00' | time without time zone | Ok(Int64(86400000000))
timestamp(0) | '10000-01-01' | timestamp(0) without time zone | Ok(Int64(253402300800000))
timestamp | '10000-01-01' | timestamp without time zone | Ok(Int64(253402300800000000))
timestamp | '294276-12-31' | timestamp without time zone | Err(MicrosOverflow)
timestamptz(0) | '0044-03-15 01:00+01 BC' | timestamp(0) with time zone | Ok(String("-0043-03-15T00:00:00Z"))
hstore | 'a=>NULL' | hstore | Ok(String("{\"a\":null}"))"#;

fn parse_cases(lines: &str) -> Vec<Vec<&str>> {
    let cases = lines.lines();
    cases
        .map(|line| line.split('|').map(str::trim).collect())
        .collect()
}

/// Creates a database whose own settings would give values another text.
async fn create_database(test: &str) -> Database {
    let mut database = Database::create(test).await;
    database.run(include_str!("types.sql")).await;
    database
        .run(
            "CREATE DOMAIN grid AS int[][]; ALTER EXTENSION ltree SET SCHEMA other; DO $$ BEGIN EXECUTE format('\
             ALTER DATABASE %1$I SET DateStyle = German; ALTER DATABASE %1$I SET IntervalStyle = iso_8601; \
             ALTER DATABASE %1$I SET TimeZone = ''Asia/Kolkata''; ALTER DATABASE %1$I SET extra_float_digits = -5', \
             current_database()); END $$",
        )
        .await;
    database
}

/// Streams `sql`, and returns the first inserted row with its description.
async fn first_insert(database: &mut Database, settings: &str, sql: &str) -> (Described, Tuple) {
    let (mut catalog, mut described) = (Catalog::new(options(settings)), None);
    for message in database.stream(sql).await {
        match message {
            Message::Relation(relation) => {
                described = Some(
                    catalog
                        .describe_relation(&mut database.connection, &relation)
                        .await,
                );
            }
            Message::Insert { new, .. } => return (described.unwrap().unwrap(), new),
            _ => {}
        }
    }
    panic!("`{sql}` inserts nothing");
}

fn convert(described: &Described, row: &Tuple) -> Vec<Result<Value, ValueError>> {
    let cells = described.converters.iter().zip(row.cells());
    let values = cells.map(|(converter, cell)| {
        let value = converter.convert(cell, row.buffer())?;
        validate::value(converter.schema(), &value).unwrap();
        Ok(value)
    });
    values.collect()
}

/// Inserts one row into a new table `t`. Checks the schemas and that the snapshot and the stream agree, and returns the
/// values.
async fn read(
    database: &mut Database,
    settings: &str,
    cases: &[Vec<&str>],
) -> Vec<Result<Value, ValueError>> {
    let columns = (0..)
        .zip(cases)
        .map(|(index, case)| format!("c{index} {}", case[0]));
    let columns = columns.collect::<Vec<_>>().join(", ");
    database
        .run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t ({columns})"))
        .await;
    let values: Vec<&str> = cases.iter().map(|case| case[1]).collect();
    let insert = format!("INSERT INTO t VALUES ({})", values.join(", "));
    let (streamed, logged) = first_insert(database, settings, &insert).await;
    let described = database.describe(&mut Catalog::new(options(settings)), "t").await;
    let rows = database.connection.query("TABLE t").await.unwrap();
    let (values, logged) = (convert(&described, &rows[0]), convert(&streamed, &logged));
    for (index, case) in cases.iter().enumerate() {
        let converter = &described.converters[index];
        let declared = converter.schema().parameter(DECLARED_TYPE);
        assert_eq!(declared.unwrap_or_default(), case[2], "{case:?}");
        assert_eq!(
            converter.schema(),
            streamed.converters[index].schema(),
            "{case:?}"
        );
        assert_eq!(
            format!("{:?}", values[index]),
            format!("{:?}", logged[index]),
            "{case:?}"
        );
        if case[0].ends_with(']') || converter.schema().kind() == Type::String {
            assert!(
                converter.convert(Cell::Unchanged, rows[0].buffer()).is_ok(),
                "{case:?}"
            );
        }
    }
    values
}

#[tokio::test]
async fn lossless_text_is_the_servers_own_and_can_be_written_back() {
    let mut database = create_database("texts").await;
    let mut cases = parse_cases(TEXTS);
    if database.connection.server_version() >= 150_000 {
        cases.push(vec!["numeric(3,-2)", "12345", "numeric(3,-2)"]);
        cases.push(vec!["numeric", "'-Infinity'", "numeric"]);
        cases.push(vec!["int4multirange", "'{[1,2),[5,7)}'", "int4multirange"]);
    }
    let values = read(&mut database, LOSSLESS, &cases).await;
    for (index, (case, value)) in cases.iter().zip(values).enumerate() {
        let value = value.unwrap();
        let text = value
            .as_str()
            .unwrap_or_else(|| panic!("{case:?} gives {value:?}"));
        let target = if case[2].is_empty() { case[0] } else { case[2] };
        let sql = format!(
            "SET search_path = public, other; SELECT format('%s', c{index}), format('%s', {}::{target}) FROM t",
            quote_literal(text)
        );
        let rows = database.connection.query(&sql).await.unwrap();
        assert_eq!([rows[0].text(0), rows[0].text(1)], [Some(text); 2], "{case:?}");
    }
}

#[tokio::test]
async fn lossless_structured_values_are_exact_or_fail() {
    let mut database = create_database("structured").await;
    let cases = parse_cases(STRUCTURED);
    for (case, value) in cases.iter().zip(read(&mut database, LOSSLESS, &cases).await) {
        assert_eq!(format!("{value:?}"), case[3], "{case:?}");
    }

    let settings = format!("{LOSSLESS} decimal.handling.mode=string");
    let values = read(
        &mut database,
        &settings,
        &parse_cases("price | 'NaN' | numeric(6,2)"),
    )
    .await;
    assert_eq!(values, [Ok("NaN".into())]);

    let money = parse_cases("money | -1234.56 | money");
    let values = read(&mut database, LOSSLESS, &money).await;
    assert_eq!(values, [Ok(Value::Decimal("-1234.56".parse().unwrap()))]);
    let values = read(
        &mut database,
        &format!("{LOSSLESS} money.fraction.digits=1"),
        &money,
    )
    .await;
    assert_eq!(values, [Err(ValueError::MoneyScale)]);
}

#[tokio::test]
async fn lossless_change_keeps_its_values_after_later_ddl() {
    let mut database = Database::create("later").await;
    database
        .run("CREATE TABLE t (id uuid PRIMARY KEY, i interval, u uuid, dropped int[][], fixed int[])")
        .await;
    let sql = "INSERT INTO t VALUES (md5('')::uuid, NULL, NULL, '{{1},{2}}', '[0:0]={3}'); UPDATE t SET i = '1 day', u = id; \
               ALTER TABLE t ALTER i SET NOT NULL, ALTER u SET NOT NULL, DROP dropped, ALTER fixed TYPE int[][]";
    let (described, row) = first_insert(&mut database, LOSSLESS, sql).await;
    assert!(!described.converters[0].schema().is_optional());
    assert_eq!(
        convert(&described, &row)[1..],
        [Value::Null, Value::Null, "{{1},{2}}".into(), "[0:0]={3}".into()].map(Ok)
    );
}
