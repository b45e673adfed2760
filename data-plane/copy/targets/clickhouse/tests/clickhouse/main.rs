//! Tests the target on a real server, as a user with the least privileges.
#![cfg(test)]

mod cleanup;
mod connections;
mod database;
mod driver;
mod history;
mod layouts;
mod neighbors;
mod rows;
mod types;

use towpath_clickhouse_target::ClickHouseTarget;

use self::database::Database;

#[tokio::test]
async fn the_target_conforms() {
    let database = Database::new("conformance").await;
    let empty_target = async || {
        database.clear().await;
        database.config()
    };
    towpath_copy_conformance::check::<ClickHouseTarget>(0..3, empty_target).await;
    database.clear().await;
}
