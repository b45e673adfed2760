//! Follows the statements that validation advises for missing privileges.

use towpath_connect::{Schema, Type, Value};
use towpath_testkit::Services;

use crate::databases::{AnyDatabase, MariaDb, Postgres, mysql_service};
use crate::events::{EXACT, SourceTable, rows, start};
use crate::sink_copies::validate;

/// The statements for writing to the table `t` through `url`.
async fn advice(url: &str) -> String {
    let (errors, _) = validate(url, "t").await;
    let statements = errors.iter().map(|error| {
        error
            .split_once("run `")
            .expect(error)
            .1
            .strip_suffix('`')
            .unwrap()
    });
    Vec::from_iter(statements).join("; ")
}

/// Checks that the sink can alter and write the table, and that `owner` still can.
async fn assert_both_work(owner: &AnyDatabase, url: &str) {
    assert_eq!(advice(url).await, "");
    let event = SourceTable::new([("v", Schema::optional(Type::Int32))]).event("c", 1, &[Value::Int32(5)]);
    start(owner, &[&EXACT[..], &[("connection.url", url)]].concat())
        .await
        .put(&[event])
        .await;
    owner
        .run("INSERT INTO t VALUES (2, 6); ALTER TABLE t ADD note text")
        .await;
    assert_eq!(rows(owner, "id, v").await, ["1 5", "2 6"]);
}

#[tokio::test]
async fn postgres_grants_admit_the_sink_and_keep_the_owners_access() {
    for owner in ["app", "postgres"] {
        let db = Postgres::create().await;
        let (admin, role) = (db.as_user("postgres").await, &db.name);
        admin
            .run(&format!("CREATE ROLE {role} LOGIN NOINHERIT PASSWORD 'secret'"))
            .await;
        let owner = AnyDatabase::Postgres(db.as_user(owner).await);
        owner.run("CREATE TABLE t (id int PRIMARY KEY)").await;
        let url = db.url().replace("user=app", &format!("user={role}"));
        admin.run(&advice(&url).await).await;
        assert_both_work(&owner, &url).await;
        let is_admin = admin
            .text(&format!(
                "SELECT pg_has_role('{role}', 'postgres', 'MEMBER')::text"
            ))
            .await;
        assert_eq!(is_admin.unwrap(), "false");
    }
}

#[tokio::test]
async fn mysql_grants_admit_the_sink_and_keep_the_owners_access() {
    let services = Services::require(&[mysql_service()]).await.unwrap();
    let as_admin = async |sql: &str| {
        services
            .tool(mysql_service(), &["mysql", "-e", sql])
            .await
            .unwrap()
    };
    let db = MariaDb::create_on(&services).await;
    db.run("CREATE TABLE t (id int PRIMARY KEY)").await;
    let user = &db.name;
    as_admin(&format!(
        "CREATE USER {user} IDENTIFIED BY 'secret'; GRANT SELECT ON {user}.t TO {user}"
    ))
    .await;
    let url = db.url().replace("user=app", &format!("user={user}"));
    as_admin(&advice(&url).await).await;
    assert_both_work(&AnyDatabase::MariaDb(db), &url).await;
}
