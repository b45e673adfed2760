//! Tests the definitions that are read from a real server.

use serde_json::json;
use towpath_connect::{ConfigMap, ErrorKind};
use towpath_mysql_history::Schemas;
use towpath_mysql_wire::{Connection, Flavor, LogPosition, Settings, Start};
use towpath_testkit::services::Database;
use towpath_testkit::{Service, Services};

use crate::support::{History, ONLY_TABLES, at, offset};

fn settings(server: &Database) -> Settings {
    let config: ConfigMap = [
        ("database.hostname", server.host.as_str()),
        ("database.port", &server.port.to_string()),
        ("database.user", &server.user),
        ("database.password", &server.password),
    ]
    .into_iter()
    .collect();
    Settings::from_config(&config).unwrap()
}

async fn run(connection: &mut Connection, statements: &[&str]) -> LogPosition {
    for sql in statements {
        connection.query(sql).await.unwrap();
    }
    connection.log_position().await.unwrap().unwrap()
}

fn offset_of(log: &LogPosition) -> serde_json::Value {
    json!({"file": log.file, "pos": log.position, "gtids": log.gtids.as_ref().unwrap().to_string()})
}

async fn check_snapshot(history: &History, connection: &mut Connection, log: &LogPosition) -> Schemas {
    let mut schemas = history.open().await;
    // This mode hides the tables' character sets.
    connection.query("SET sql_mode = 'ANSI'").await.unwrap();
    let definitions = schemas.show_server(connection).await.unwrap();
    let changes = schemas
        .store_server(&definitions, &offset(&offset_of(log)))
        .await
        .unwrap();
    assert!(
        connection.query("SELECT @@sql_mode").await.unwrap()[0]
            .text(0)
            .unwrap()
            .ends_with(",ANSI")
    );
    let starts = [
        "SET character_set_server=",
        "DROP TABLE IF EXISTS `DB`.`a`",
        "DROP TABLE IF EXISTS `DB`.`b`",
        "DROP DATABASE IF EXISTS `DB`",
        "CREATE DATABASE `DB` CHARSET latin1 COLLATE latin1_swedish_ci",
        "USE `DB`",
        "CREATE TABLE \"a\"",
        "CREATE TABLE \"b\"",
    ];
    assert_eq!(changes.len(), starts.len());
    for (change, start) in changes.iter().zip(starts) {
        assert!(
            change.ddl.starts_with(&start.replace("DB", &history.database)),
            "{}",
            change.ddl
        );
    }
    assert!(changes[7].ddl.contains("CHARSET=koi8r"), "{}", changes[7].ddl);
    let recovered = history.recover(&offset_of(log)).await.unwrap();
    assert_eq!(history.summary(&recovered), "a(x) b(y)");
    assert_eq!(recovered.get(&history.id("b")), schemas.get(&history.id("b")));
    schemas
}

#[tokio::test]
async fn mariadb_live_definitions_are_used_unless_unread_ddl_changes_them() {
    let services = Services::require(&[Service::MariaDb]).await.unwrap();
    check_live_definitions(settings(&services.mariadb()), Flavor::MariaDb).await;
}

#[tokio::test]
async fn mysql_live_definitions_are_used_unless_unread_ddl_changes_them() {
    if Services::available("the schema history on MySQL", &[Service::MySql])
        .await
        .unwrap()
    {
        let services = Services::require(&[Service::MySql]).await.unwrap();
        check_live_definitions(settings(&services.mysql()), Flavor::MySql).await;
    }
}

#[tokio::test]
async fn an_unreadable_table_is_an_error_only_if_it_is_captured() {
    let services = Services::require(&[Service::MariaDb]).await.unwrap();
    let name = format!("restricted_{}", towpath_testkit::process_tag());
    let administer = async |sql: &str| {
        services
            .tool(Service::MariaDb, &["-e", &sql.replace("NAME", &name)])
            .await
            .unwrap();
    };
    // A privilege on a column makes a table visible, but not its definition.
    administer(
        "CREATE DATABASE NAME; USE NAME; CREATE TABLE a (x INT); CREATE TABLE _b (y INT); CREATE TABLE c (z INT); \
         CREATE USER NAME IDENTIFIED BY 'secret'; GRANT SELECT ON a TO NAME; GRANT SELECT (y) ON _b TO NAME",
    )
    .await;
    let server = Database {
        user: name.clone(),
        password: "secret".to_owned(),
        ..services.mariadb()
    };
    let mut connection = Connection::open(&settings(&server)).await.unwrap();
    let mut history = History::new(Flavor::MariaDb, &[]);
    history.database.clone_from(&name);
    let (mut schemas, position) = (history.open().await, offset(&at(4)));
    let definitions = schemas.show_server(&mut connection).await.unwrap();
    schemas.store_server(&definitions, &position).await.unwrap();
    administer("GRANT SELECT (z) ON NAME.c TO NAME").await;
    let error = schemas.show_server(&mut connection).await.unwrap_err();
    administer("DROP DATABASE NAME; DROP USER NAME").await;
    assert!(
        error.message().contains(&format!("the table {name}.c")),
        "{error}"
    );
    assert_eq!(history.summary(&schemas), "a(x)");
}

async fn check_live_definitions(server: Settings, flavor: Flavor) {
    let server_id = towpath_testkit::process_tag();
    let mut history = History::new(flavor, &[ONLY_TABLES]);
    history.database = format!("history_{}", towpath_testkit::process_tag());
    let mut connection = Connection::open(&server).await.unwrap();
    let setup = [
        &format!("CREATE DATABASE {} CHARSET latin1", history.database),
        &format!("USE {}", history.database),
        "CREATE TABLE b (y TEXT) CHARSET koi8r",
        "CREATE TABLE a (x INT PRIMARY KEY)",
        "CREATE TABLE _uncaptured (x INT)",
        "CREATE VIEW v AS SELECT 1",
    ];
    let early = run(&mut connection, &setup).await;
    let mut schemas = check_snapshot(&history, &mut connection, &early).await;
    let changes = [
        "INSERT INTO a VALUES (1)",
        "TRUNCATE a",
        "ALTER TABLE b ADD z INT",
    ];
    let late = run(&mut connection, &changes).await;

    let position = offset(&offset_of(&early));
    let by_file = Start::File {
        name: early.file.clone(),
        position: early.position,
    };
    for start in [by_file, Start::Gtids(early.gtids.clone().unwrap())] {
        history.write(&[""]);
        schemas
            .rebuild(&server, server_id, start.clone(), &position)
            .await
            .unwrap();
        schemas = history.recover(&offset_of(&early)).await.unwrap();
        assert_eq!(history.summary(&schemas), "a(x) b?");
        for (table, cause) in [
            ("b", "`ALTER TABLE b ADD z INT`"),
            ("missing", "no longer exists"),
        ] {
            let id = history.id(table);
            let error = schemas
                .adopt(&server, server_id, start.clone(), &position, &id)
                .await
                .unwrap_err();
            assert_eq!(error.kind(), ErrorKind::External);
            assert!(
                error.message().contains(&id.to_string()) && error.message().contains(cause),
                "{error}"
            );
        }
    }
    let (start, position) = (
        Start::Gtids(late.gtids.clone().unwrap()),
        offset(&offset_of(&late)),
    );
    schemas
        .adopt(&server, server_id, start, &position, &history.id("b"))
        .await
        .unwrap();
    for (log, expected) in [(&early, "a(x) b?"), (&late, "a(x) b(y,z)")] {
        assert_eq!(
            history.summary(&history.recover(&offset_of(log)).await.unwrap()),
            expected
        );
    }
    run(&mut connection, &[&format!("DROP DATABASE {}", history.database)]).await;
}
