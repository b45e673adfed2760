//! A database in PostgreSQL, MySQL or MariaDB, the captured table `items`, and a write load with hot keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;
use towpath_testkit::services::Database as Server;
use towpath_testkit::{Service, Services, wait_until};

use super::TIMEOUT;
use crate::cdc::Load;
use crate::sql::Connection;

pub(super) const COLUMNS: [&str; 6] = ["region", "id", "label", "amount", "ratio", "details"];
/// MySQL ignores case in keys, so it sorts these differently than the targets do.
const REGIONS: [&str; 4] = ["east", "North", "south", "West"];
/// The rows up to this ID get most of the changes.
const HOT_KEYS: u32 = 20;
/// The connections of a load, each with its own IDs. One alone cannot reach a high rate on a busy machine.
const WRITERS: u32 = 4;

pub(super) struct Database {
    pub(super) name: String,
    engine: Service,
    server: Server,
    connection: Mutex<Connection>,
}

pub(super) fn region(id: u32) -> &'static str {
    REGIONS[id as usize % REGIONS.len()]
}

/// Text that only this version of this row has. JSON and Avro both store it unchanged.
pub(super) fn label(id: u32, version: u32) -> String {
    format!("row_{id}_{version}_")
}

/// The literals for the columns after the key. Most of the floats need all of their digits.
fn values(id: u32, version: u32) -> [String; 4] {
    let number = (id + version) % 1000;
    [
        format!("'{}'", label(id, version)),
        (f64::from(number) / 3.0).to_string(),
        (f64::from(number) / 7.0).to_string(),
        format!(r#"'{{"tags": ["größe", 0.5], "n":  {number}}}'"#),
    ]
}

pub(super) fn insert(ids: impl IntoIterator<Item = u32>, version: u32) -> String {
    let row = |id| format!("('{}', {id}, {})", region(id), values(id, version).join(", "));
    let rows: Vec<String> = ids.into_iter().map(row).collect();
    format!(
        "INSERT INTO items ({}) VALUES {}",
        COLUMNS.join(", "),
        rows.join(", ")
    )
}

/// Returns a statement that changes exactly one row, and updates the IDs that are `present`.
fn change(random: &mut StdRng, writer: u32, last_id: u32, present: &mut BTreeSet<u32>) -> String {
    let last_id = if random.random_bool(0.6) {
        HOT_KEYS
    } else {
        last_id
    };
    let (id, version) = (
        random.random_range(1..=last_id / WRITERS) * WRITERS - writer,
        random.random_range(1..1_000_000_000_u32),
    );
    if present.insert(id) {
        return insert([id], version);
    }
    let key = match random.random_range(0..10_u32) {
        0 => {
            present.remove(&id);
            return format!("DELETE FROM items WHERE id = {id}");
        }
        1 => "region = upper(region), ",
        2 => "region = lower(region), ",
        _ => "",
    };
    let [label, amount, ratio, details] = values(id, version);
    format!(
        "UPDATE items SET {key}label = {label}, amount = {amount}, ratio = {ratio}, details = {details} WHERE id = {id}"
    )
}

impl Database {
    pub(super) async fn create(services: &Services, engine: Service, name: String) -> Self {
        let server = match engine {
            Service::Postgres => services.postgres(),
            Service::MySql => services.mysql(),
            _ => services.mariadb(),
        };
        let mut administration = Connection::for_administration(engine, &server).await;
        administration.execute(&format!("CREATE DATABASE {name}")).await;
        let connection = Mutex::new(Connection::open(engine, &server, &name).await);
        Self {
            name,
            engine,
            server,
            connection,
        }
    }

    /// The URL for `kcctl replicate`.
    pub(super) fn url(&self) -> String {
        let Server {
            host,
            port,
            user,
            password,
        } = &self.server;
        let scheme = if self.engine == Service::Postgres {
            "postgresql"
        } else {
            self.engine.name()
        };
        format!("{scheme}://{user}:{password}@{host}:{port}/{}", self.name)
    }

    pub(super) async fn execute(&self, sql: &str) {
        self.connection.lock().await.execute(sql).await;
    }

    /// Fails if `items` does not exist yet.
    pub(super) async fn select(&self, columns: &[&str]) -> Result<Vec<Vec<String>>, String> {
        let sql = format!("SELECT {} FROM items", columns.join(", "));
        self.connection.lock().await.query(&sql, columns.len()).await
    }

    /// Creates `items` with the IDs from 1 to `rows`. No two rows ever have the same ID.
    pub(super) async fn create_items(&self, rows: u32) {
        let (float, json) = if self.engine == Service::Postgres {
            ("real", "jsonb")
        } else {
            ("float", "json")
        };
        let table = format!(
            "CREATE TABLE items (region varchar(20), id int, label varchar(40), amount double precision, \
             ratio {float}, details {json}, PRIMARY KEY (region, id))"
        );
        for sql in [
            table.as_str(),
            "CREATE INDEX by_id ON items (id)",
            &insert(1..=rows, 0),
        ] {
            self.execute(sql).await;
        }
    }

    /// Starts `rate` changes a second to the rows up to `last_id`, and adds them to `changes`.
    pub(super) async fn start_load(
        &self,
        rate: u32,
        last_id: u32,
        mut random: StdRng,
        changes: Arc<AtomicU32>,
    ) -> Load {
        let ids = self.select(&["id"]).await.unwrap();
        let present: BTreeSet<u32> = ids.iter().map(|row| row[0].parse().unwrap()).collect();
        let (is_stopped, mut writer) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for number in 0..WRITERS {
            let mut connection = Connection::open(self.engine, &self.server, &self.name).await;
            if self.engine != Service::Postgres {
                // Gap locks could deadlock the writers.
                connection
                    .execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
                    .await;
            }
            let (mut random, mut present) = (StdRng::seed_from_u64(random.random()), present.clone());
            let (is_stopped, changes) = (Arc::clone(&is_stopped), Arc::clone(&changes));
            writer.spawn(async move {
                let mut ticks = tokio::time::interval(Duration::from_secs(WRITERS.into()) / rate);
                while !is_stopped.load(Ordering::Relaxed) {
                    ticks.tick().await;
                    let sql = change(&mut random, number, last_id, &mut present);
                    connection.execute(&sql).await;
                    changes.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let (stop, stopped) = oneshot::channel::<()>();
        writer.spawn(async move {
            let _dropped = stopped.await;
            is_stopped.store(true, Ordering::Relaxed);
        });
        Load { stop, writer }
    }

    /// Drops the database. In PostgreSQL that drops its replication slot too, once the source has released it.
    pub(super) async fn remove(self) {
        let force = if self.engine == Service::Postgres {
            " WITH (FORCE)"
        } else {
            ""
        };
        let sql = format!("DROP DATABASE {}{force}", self.name);
        let administration = Mutex::new(Connection::for_administration(self.engine, &self.server).await);
        let is_dropped = || async { administration.lock().await.query(&sql, 0).await };
        wait_until(&sql, TIMEOUT, is_dropped).await.unwrap();
    }
}
