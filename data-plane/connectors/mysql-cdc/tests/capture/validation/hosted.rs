//! Validates against a MariaDB server that has the installation path, table and procedure of Amazon RDS.

use towpath_mysql_wire::Flavor;

use crate::support::{Database, TABLE};

const RDS: &str = "CREATE TABLE mysql.rds_configuration (name varchar(100), value varchar(100)); \
    INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL); \
    CREATE PROCEDURE mysql.rds_set_configuration(n text, v int) UPDATE mysql.rds_configuration SET value = v WHERE name = n; \
    CREATE USER @ IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.* TO @; \
    GRANT SELECT ON @.* TO @; GRANT LOCK TABLES ON other.* TO @";

#[tokio::test]
async fn rds_retention_and_lock_privileges_are_reported_with_their_fixes() {
    let sql = format!("{TABLE}; {RDS}");
    let mut database = Database::private(Flavor::MariaDb, "--basedir=/rdsdbbin/mariadb", &sql).await;
    database.set(&[("database.user", "@"), ("snapshot.locking.mode", "minimal")]);
    let server = "warning database.hostname";
    database
        .follow_advice(&[
            (server, "may not check"),
            ("warning database.user", "GRANT LOCK TABLES"),
        ])
        .await;
    database.follow_advice(&[(server, "as soon as it can")]).await;
    database.assert_findings(&[]).await;

    database
        .sql("UPDATE mysql.rds_configuration SET value = 2; SET GLOBAL binlog_format = MIXED")
        .await;
    database.set(&[("copy.ordered", "true")]);
    let found = super::findings(database.flavor, &database.config)
        .await
        .join("\n");
    assert!(
        found.contains("after 7200 seconds") && found.contains("`ROW` in the parameter group"),
        "{found}"
    );
}
