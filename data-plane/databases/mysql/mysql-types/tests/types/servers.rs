//! Tests against real servers, in which the log and the text protocol must give the same values.

use std::time::Duration;

use serde_json::Value as Json;
use towpath_connect::data::validate;
use towpath_connect::{ConfigMap, Value};
use towpath_mysql_types::{Converter, ValueError};
use towpath_mysql_wire::{
    Body, Cell, Connection, DumpRequest, Image, LoggedColumn, Settings, Start, TextRow,
};
use towpath_testkit::{Service, Services};

use crate::random::{MARIADB_TYPES, Random, TYPES};
use crate::table::described;

const ROWS: usize = 200;
const DEADLINE: Duration = Duration::from_secs(60);
const SETTINGS: [&str; 5] = [
    "",
    "warn",
    "warn double connect hex precise",
    "warn string iso unadjusted",
    "warn nanos",
];

pub(crate) struct Database {
    name: String,
    settings: Settings,
    connection: Connection,
    start: Start,
}

impl Database {
    pub(crate) async fn create(service: Service, test: &str) -> Self {
        let services = Services::require(&[service]).await.unwrap();
        let server = if service == Service::MySql {
            services.mysql()
        } else {
            services.mariadb()
        };
        let port = server.port.to_string();
        let config = [
            ("database.hostname", server.host.as_str()),
            ("database.port", &port),
            ("database.user", &server.user),
            ("database.password", &server.password),
        ];
        let settings = Settings::from_config(&config.into_iter().collect::<ConfigMap>()).unwrap();
        let mut connection = Connection::open(&settings).await.unwrap();
        let position = connection.log_position().await.unwrap().unwrap();
        let start = Start::File {
            name: position.file,
            position: position.position,
        };
        let name = format!("types_{test}_{}", towpath_testkit::process_tag());
        let mut database = Self {
            name: name.clone(),
            settings,
            connection,
            start,
        };
        database
            .run(&format!("CREATE DATABASE {name} CHARACTER SET utf8mb4"))
            .await;
        database.run(&format!("USE {name}")).await;
        database.run("SET sql_mode = ''").await;
        database
    }

    pub(crate) async fn run(&mut self, sql: &str) -> Vec<TextRow> {
        self.connection.query(sql).await.unwrap()
    }

    /// Drops the database, and returns the columns and the first `count` row images that the log has for it.
    pub(crate) async fn into_log(mut self, count: usize) -> (Vec<LoggedColumn>, Vec<Image>) {
        self.run(&format!("DROP DATABASE {}", self.name)).await;
        self.connection.close().await;
        let request = DumpRequest {
            server_id: rand::random_range(1 << 20..1 << 30),
            start: self.start,
            heartbeat: DEADLINE,
            wants_queries: false,
        };
        let connection = Connection::open(&self.settings).await.unwrap();
        let mut reader = connection.start_replication(&request).await.unwrap();
        let (mut columns, mut images) = (Vec::new(), Vec::new());
        let reading = async {
            while images.len() < count {
                match reader.try_next().unwrap().map(|event| event.body) {
                    Some(Body::Rows(mut rows)) if rows.table().database == self.name => {
                        columns.clone_from(&rows.table().columns);
                        images.extend(std::iter::from_fn(|| rows.next_image().unwrap()));
                    }
                    Some(_) => {}
                    None => reader.fill().await.unwrap(),
                }
            }
        };
        tokio::time::timeout(DEADLINE, reading).await.unwrap();
        reader.close().await;
        (columns, images)
    }
}

/// Gives all doubles one notation.
fn with_plain_doubles(json: Json) -> Json {
    match json {
        Json::Number(number) if !number.is_i64() && !number.is_u64() => {
            serde_json::from_str(&number.as_f64().unwrap().to_string()).unwrap()
        }
        Json::Array(elements) => elements.into_iter().map(with_plain_doubles).collect(),
        Json::Object(members) => members
            .into_iter()
            .map(|(key, value)| (key, with_plain_doubles(value)))
            .collect(),
        other => other,
    }
}

/// Removes the differences between Debezium's stream and its snapshots: spaces and the notation of doubles in JSON,
/// and trailing zeros in a `TIMESTAMP`.
fn comparable(converter: &Converter, result: Result<Value, ValueError>) -> Result<Value, ValueError> {
    let value = result?;
    validate::value(converter.schema(), &value).unwrap();
    Ok(match (converter.schema().name(), &value) {
        (Some("io.debezium.data.Json"), Value::String(text)) => {
            Value::string(with_plain_doubles(serde_json::from_str(text).unwrap()).to_string())
        }
        (Some("io.debezium.time.ZonedTimestamp"), Value::String(text)) if text.contains('.') => {
            Value::string(format!(
                "{}Z",
                text.trim_end_matches(['0', 'Z']).trim_end_matches('.')
            ))
        }
        _ => value,
    })
}

/// Checks that the values after the middle one of a sorted column are those that a comparison with its literal selects.
async fn check_range_key(database: &mut Database, converter: &Converter, column: &str) {
    let select = |condition: &str| {
        format!("SELECT {column} FROM t WHERE {column} {condition} GROUP BY {column} ORDER BY {column}")
    };
    let sorted = database.run(&select("IS NOT NULL")).await;
    let middle = sorted.len() / 2;
    let literal = converter.key_literal(sorted[middle].cells().next().unwrap().unwrap());
    assert_eq!(literal.is_some(), converter.can_be_range_key(), "{column}");
    if let Some(literal) = literal {
        let after = database.run(&select(&format!("> {literal}"))).await;
        assert_eq!(after.len(), sorted.len() - middle - 1, "{column} > {literal}");
    }
}

fn has_zero_part(date: Option<&[u8]>) -> bool {
    let date = str::from_utf8(date.unwrap()).unwrap();
    date.starts_with("0000") || date.contains("-00")
}

async fn check_every_type(service: Service, types: &str, flavor: &str) {
    let types: Vec<&str> = types.split(';').map(str::trim).collect();
    let columns: Vec<String> = (0..)
        .zip(&types)
        .map(|(index, name)| format!("c{index} {name}"))
        .collect();
    let ddl = format!("CREATE TABLE t ({}, id INT PRIMARY KEY)", columns.join(", "));
    let mut database = Database::create(service, "every").await;
    database.run(&ddl).await;
    let mut random = Random::new(33);
    let row = |id| {
        let values: Vec<String> = types.iter().map(|name| random.value(name)).collect();
        format!("({}, {id})", values.join(", "))
    };
    let rows: Vec<String> = (0..ROWS).map(row).collect();
    database
        .run(&format!("INSERT IGNORE INTO t VALUES {}", rows.join(", ")))
        .await;
    let shown = database.run("SHOW CREATE TABLE t").await;
    let mut selected = Vec::new();
    for (index, converter) in described(&ddl, flavor)
        .converters
        .iter()
        .take(types.len())
        .enumerate()
    {
        selected.push(converter.select(&format!("c{index}")));
        check_range_key(&mut database, converter, &format!("c{index}")).await;
    }
    let rows = database
        .run(&format!("SELECT {} FROM t ORDER BY id", selected.join(", ")))
        .await;
    assert_eq!(rows.len(), ROWS);
    let (logged, images) = database.into_log(ROWS).await;
    let definitions = SETTINGS.map(|settings| (ddl.as_str(), settings));
    for (ddl, settings) in definitions
        .into_iter()
        .chain([(shown[0].text(1).unwrap(), "warn")])
    {
        let converters = described(ddl, &format!("{flavor} {settings}")).converters;
        for (image, row) in images.iter().zip(&rows) {
            for (index, (cell, text)) in image.cells().zip(row.cells()).enumerate() {
                let (converter, name) = (&converters[index], types[index]);
                assert!(converter.fits(logged[index]), "{name}: {:?}", logged[index]);
                let from_log = comparable(converter, converter.from_log(logged[index], cell, image.buffer()));
                let from_text = comparable(converter, converter.from_text(text, row.buffer()));
                assert_eq!(from_log, from_text, "{name} with `{settings}`");
                if let Err(error) = from_log {
                    let is_expected = match settings {
                        "" => error == ValueError::ZeroDate && has_zero_part(text),
                        "warn" => false,
                        _ => matches!(error, ValueError::NotTimeOfDay | ValueError::TimestampOverflow),
                    };
                    assert!(is_expected, "{name}: {error}");
                }
            }
        }
    }
}

#[tokio::test]
async fn mariadb_binlog_and_text_protocol_values_match_for_every_type() {
    check_every_type(Service::MariaDb, &format!("{TYPES}; {MARIADB_TYPES}"), "mariadb").await;
}

#[tokio::test]
async fn mysql_binlog_and_text_protocol_values_match_for_every_type() {
    if Services::available("mysql-types: every type", &[Service::MySql])
        .await
        .unwrap()
    {
        check_every_type(Service::MySql, TYPES, "mysql").await;
    }
}

#[tokio::test]
async fn partial_json_updates_give_the_documents_that_mysql_stores() {
    if !Services::available("mysql-types: partial JSON", &[Service::MySql])
        .await
        .unwrap()
    {
        return;
    }
    let ddl = "CREATE TABLE t (j JSON, n INT)";
    let mut database = Database::create(Service::MySql, "partial").await;
    database.run(ddl).await;
    database
        .run("SET binlog_row_value_options = 'PARTIAL_JSON'")
        .await;
    let initial = r#"JSON_OBJECT('a', JSON_ARRAY(1, JSON_OBJECT(), 3), 'b "c', JSON_OBJECT('d', 1), 'pad', REPEAT('x', 999))"#;
    database
        .run(&format!("INSERT INTO t VALUES ({initial}, 0)"))
        .await;
    let paths = [
        "'$.a[0]'",
        "'$.a[1].e'",
        "'$.a[last]'",
        "'$.a[last-1]'",
        "'$.a[last-9]'",
        "'$.a[9]'",
        "'$.a[0][0]'",
        "'$.zz'",
        "'$.é'",
        "'$.zz[1]'",
        "'$[0].y'",
        r#"'$."b \\"c".d'"#,
        r#"'$."b \\"c"."1.[x"'"#,
    ];
    let (mut random, mut rows) = (Random::new(33), Vec::new());
    for _ in 0..ROWS {
        let mut document = "j".to_owned();
        for _ in 0..2 {
            document = match random.pick(&["JSON_SET", "JSON_SET", "JSON_REPLACE", "JSON_REMOVE"]) {
                "JSON_REMOVE" => format!("JSON_REMOVE({document}, {})", random.pick(&paths)),
                function => format!(
                    "{function}({document}, {}, {})",
                    random.pick(&paths),
                    random.json(1)
                ),
            };
        }
        database
            .run(&format!("UPDATE t SET j = {document}, n = n + 1"))
            .await;
        rows.extend(database.run("SELECT j FROM t").await);
    }
    let (_, images) = database.into_log(1 + 2 * ROWS).await;
    let converter = described(ddl, "").converters.remove(0);
    let mut partial = 0;
    for (pair, row) in images[1..].chunks(2).zip(&rows) {
        if let (Some(Cell::Value(old)), Some(Cell::JsonDiff(diff))) =
            (pair[0].cells().next(), pair[1].cells().next())
        {
            let stored = converter.from_text(row.cells().next().unwrap(), row.buffer());
            let patched = comparable(&converter, converter.from_json_diff(old, diff));
            assert_eq!(patched, comparable(&converter, stored), "{}", diff.escape_ascii());
            partial += 1;
        }
    }
    assert!(partial > ROWS / 2, "only {partial} updates are partial");
}

#[tokio::test]
async fn invalid_dates_work_as_key_range_bounds_in_the_default_sql_mode() {
    for service in [Service::MariaDb, Service::MySql] {
        if !Services::available("mysql-types: range keys", &[service])
            .await
            .unwrap()
        {
            continue;
        }
        let ddl = "CREATE TABLE t (d DATE PRIMARY KEY, t DATETIME(6) UNIQUE)";
        let mut database = Database::create(service, "dates").await;
        database.run(ddl).await;
        database.run("SET sql_mode = 'ALLOW_INVALID_DATES'").await;
        for date in [
            "0000-00-00",
            "2020-00-01 01:02:03.5",
            "2020-01-00",
            "2020-02-31",
            "2020-03-01",
        ] {
            database
                .run(&format!("INSERT INTO t VALUES ('{date:.10}', '{date}')"))
                .await;
        }
        database.run("SET sql_mode = DEFAULT").await;
        for (converter, column) in described(ddl, "").converters.iter().zip(["d", "t"]) {
            let sorted = database
                .run(&format!("SELECT {column} FROM t ORDER BY {column} DESC"))
                .await;
            for (index, row) in sorted.iter().enumerate() {
                let literal = converter.key_literal(row.text(0).unwrap().as_bytes()).unwrap();
                let after = database
                    .run(&format!("SELECT 1 FROM t WHERE {column} > {literal}"))
                    .await;
                assert_eq!(after.len(), index, "{service:?}: {column} > {literal}");
            }
        }
        database.run(&format!("DROP DATABASE {}", database.name)).await;
    }
}
