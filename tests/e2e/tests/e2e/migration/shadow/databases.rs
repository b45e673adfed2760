//! Shadows Debezium's connectors, an outbox, Avro and a file source while their databases are written to.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use super::{Clusters, JSON, TIMEOUT, TRANSFORMS, differences};
use crate::news_database::merge;
use crate::sequence_load::Numbers;
use crate::sql::Connection;

const SERVERS: [Service; 4] = [
    Service::Kafka,
    Service::Postgres,
    Service::MySql,
    Service::Apicurio,
];
const PLUGINS: [&str; 4] = ["debezium-postgres", "debezium-mysql", "debezium-jdbc", "avro"];
const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, customer varchar(40) NOT NULL, total decimal(10,2), \
                      weight double precision, placed date, note varchar(40) DEFAULT 'none')";
const OUTBOX: &str = "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, \
                      payload jsonb)";
const PACE: Duration = Duration::from_millis(50);

struct Production<'a> {
    services: &'a Services,
    clusters: Clusters,
    postgres: Connection,
}

async fn open(services: &Services, engine: Service, database: &str) -> Connection {
    let server = if engine == Service::Postgres {
        services.postgres()
    } else {
        services.mysql()
    };
    Connection::open(engine, &server, database).await
}

/// Inserts, updates and deletes orders, and adds events to the outbox in PostgreSQL.
async fn write_forever(mut connection: Connection, has_outbox: bool) {
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for id in 1..u32::MAX {
        pace.tick().await;
        let insert = format!(
            "INSERT INTO orders VALUES ({id}, 'customer {id}', {id} / 4.0, 0.5, '2026-01-02', 'new')"
        );
        connection.execute(&insert).await;
        let change = match id % 4 {
            0 => format!("DELETE FROM orders WHERE id = {id} - 3"),
            _ => format!("UPDATE orders SET total = total + 1 WHERE id = {id} - 1"),
        };
        connection.execute(&change).await;
        if has_outbox {
            let payload = json!({"id": id, "lines": [{"sku": "a", "count": id % 3}], "tags": ["x"]});
            let event = format!(
                "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', '{}', '{payload}')",
                id % 5
            );
            connection.execute(&event).await;
        }
    }
}

impl<'a> Production<'a> {
    async fn start(services: &'a Services) -> Self {
        let mut admin = open(services, Service::Postgres, "postgres").await;
        for database in ["shop", "copy", "scratch"] {
            admin.execute(&format!("CREATE DATABASE {database}")).await;
        }
        let mut postgres = open(services, Service::Postgres, "shop").await;
        postgres
            .execute(&format!(
                "{ORDERS}; {OUTBOX}; CREATE TABLE beats (at timestamptz PRIMARY KEY)"
            ))
            .await;
        let mut mysql = open(services, Service::MySql, "mysql").await;
        for statement in ["CREATE DATABASE shop", "USE shop", ORDERS] {
            mysql.execute(statement).await;
        }

        Self {
            services,
            clusters: Clusters::start(services, "shadow", &PLUGINS).await,
            postgres,
        }
    }

    fn source(&self, name: &str, table: &str, more: Value) -> Value {
        let server = self.services.postgres();
        let mut config = json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
            "database.hostname": server.host, "database.port": server.port.to_string(), "database.dbname": "shop",
            "database.user": server.user, "database.password": server.password,
            "topic.prefix": name, "slot.name": name, "publication.name": name, "publication.autocreate.mode": "filtered",
            "table.include.list": format!("public.{table}"), "key.converter": JSON, "value.converter": JSON,
            "topic.creation.default.partitions": "3", "topic.creation.default.replication.factor": "1",
        });
        merge(&mut config, more);
        config
    }

    fn jdbc_url(&self, host: &str, database: &str) -> String {
        format!(
            "jdbc:postgresql://{host}:{}/{database}",
            self.services.postgres().port
        )
    }

    async fn create_connectors(&self) {
        let [postgres, mysql] = [self.services.postgres(), self.services.mysql()];
        let heartbeats = json!({
            "heartbeat.interval.ms": "1000", "heartbeat.action.query": "INSERT INTO beats VALUES (clock_timestamp())",
            "provide.transaction.metadata": "true",
        });
        let outbox = json!({
            "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
            "transforms.outbox.table.expand.json.payload": "true",
        });
        let mut avro = json!({});
        for role in ["key", "value"] {
            avro[format!("{role}.converter")] = json!("io.apicurio.registry.utils.converter.AvroConverter");
            let mut set = |key: &str, value: &str| {
                avro[format!("{role}.converter.apicurio.registry.{key}")] = json!(value);
            };
            set("url", self.services.schema_registry_url());
            set("auto-register", "true");
            set("schema-resolver", "towpath.benchmarks.RememberedSchemas");
        }
        let binlog = json!({
            "connector.class": "io.debezium.connector.mysql.MySqlConnector", "database.server.id": "77",
            "database.hostname": mysql.host, "database.port": mysql.port.to_string(),
            "database.user": "cdc", "database.password": mysql.password,
            "topic.prefix": "mysql", "table.include.list": "shop.orders", "key.converter": JSON, "value.converter": JSON,
            "schema.history.internal.kafka.bootstrap.servers": self.services.kafka_bootstrap(),
            "schema.history.internal.kafka.topic": "history",
        });
        let sink = json!({
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": "postgres.public.orders",
            "connection.url": self.jdbc_url(&postgres.host, "copy"),
            "connection.username": postgres.user, "connection.password": postgres.password,
            "insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": "true",
            "schema.evolution": "basic", "key.converter": JSON, "value.converter": JSON,
        });

        self.services
            .topics()
            .create("postgres.public.orders", 3, "delete")
            .await
            .unwrap();
        let file = self
            .clusters
            .old
            .config("FileStreamSource", "numbers.txt", ("topic", "numbers"));
        let connectors = [
            ("postgres", self.source("postgres", "orders", heartbeats)),
            ("outbox", self.source("outbox", "outbox", outbox)),
            ("avro", self.source("avro", "orders", avro)),
            ("mysql", binlog),
            ("file", file),
            ("sink", sink),
        ];
        for (name, config) in connectors {
            self.clusters.create(name, config).await;
        }
    }

    /// Waits until each source streams, and the sink has committed in each partition.
    async fn wait_for_records(&self) {
        let rest = &self.clusters.old.rest;
        for (name, partitions) in [
            ("postgres", 1),
            ("outbox", 1),
            ("avro", 1),
            ("mysql", 1),
            ("file", 1),
            ("sink", 3),
        ] {
            let has_offsets = || async {
                let found = rest.get(&format!("/connectors/{name}/offsets")).await;
                let offsets = found["offsets"].as_array().into_iter().flatten();
                offsets
                    .filter(|stored| stored["offset"]["snapshot"].is_null())
                    .count()
                    == partitions
            };
            if let Err(error) = wait_until(name, TIMEOUT, has_offsets).await {
                panic!("{error}: {}", rest.traces(name).await);
            }
        }
    }

    async fn column(&mut self, query: &str) -> Vec<String> {
        self.postgres
            .query(query, 1)
            .await
            .unwrap()
            .into_iter()
            .flatten()
            .collect()
    }

    /// Lists everything of production that a careless shadow would add to or change.
    async fn inventory(&mut self) -> Vec<String> {
        let kafka = async |arguments: &[&str]| self.services.tool(Service::Kafka, arguments).await.unwrap();
        let listed =
            kafka(&["TopicCommand", "--list"]).await + &kafka(&["ConsumerGroupCommand", "--list"]).await;
        let mut inventory = Vec::from_iter(listed.lines().map(str::to_owned));
        inventory.push(format!(
            "history ends at {:?}",
            self.services.topics().end_offset("history").await
        ));

        let registry = async |path: &str| -> Value {
            let url = format!("{}/subjects{path}", self.services.schema_registry_url());
            towpath_testkit::http::get(url)
                .await
                .unwrap()
                .json()
                .await
                .unwrap()
        };
        for subject in registry("").await.as_array().unwrap() {
            let versions = registry(&format!("/{}/versions", subject.as_str().unwrap())).await;
            inventory.push(format!("{subject} {versions}"));
        }

        for query in [
            "SELECT concat_ws(' ', slot_name, active_pid) FROM pg_replication_slots",
            "SELECT concat_ws(' ', pubname, tablename) FROM pg_publication_tables",
            "SELECT concat_ws(' ', relname, relreplident) FROM pg_class WHERE relnamespace = 'public'::regnamespace",
        ] {
            inventory.extend(self.column(query).await);
        }
        let mut copy = open(self.services, Service::Postgres, "copy").await;
        let columns = "SELECT concat_ws(' ', table_name, column_name, data_type) FROM information_schema.columns \
                       WHERE table_schema = 'public'";
        inventory.extend(copy.query(columns, 1).await.unwrap().into_iter().flatten());

        inventory.sort();
        inventory
    }

    async fn wait_for_temporary_slots(&self, count: usize) {
        let slots = || async {
            let mut admin = open(self.services, Service::Postgres, "postgres").await;
            admin
                .query("SELECT 1 FROM pg_replication_slots WHERE temporary", 1)
                .await
                .unwrap()
                .len()
        };
        wait_until_eq("the temporary slots", TIMEOUT, count, slots)
            .await
            .unwrap();
    }

    async fn only_a_listed_default_differs(&self) {
        let scratch = format!(
            "--scratch=connection.url={}",
            self.jdbc_url("127.0.0.1", "scratch")
        );
        let shadow = self
            .clusters
            .shadow(&["--for=20s", "--lag-timeout=20s", &scratch]);

        let results = shadow.finish(1).await;

        let states = results
            .iter()
            .map(|result| format!("{} {}", result["connector"], result["state"]));
        assert_eq!(
            Vec::from_iter(states).join(", ").replace('"', ""),
            "avro DIFFERS, file SAME, mysql SAME, outbox SAME, postgres DIFFERS, sink SAME"
        );
        for result in results.iter().filter(|result| result["state"] == "DIFFERS") {
            self.advised_key_restores_the_original(result).await;
        }
    }

    /// PostgreSQL logs only the key of a deleted row, and the original converters replace a null with the default.
    async fn advised_key_restores_the_original(&self, result: &Value) {
        assert_eq!(
            Vec::from_iter(differences(result).into_keys()),
            ["value.before.note"]
        );
        let advice = result["differences"][0]["safer_default"]["restore"][0]
            .as_str()
            .unwrap();
        let name = result["connector"].as_str().unwrap();

        let shadow = self
            .clusters
            .shadow(&[name, "--for=5s", "--lag-timeout=20s", "--set", advice]);

        shadow.finish(0).await;
    }

    /// The address differs from production's, but the database is the same.
    async fn production_is_refused_as_a_scratch_target(&self) {
        let scratch = format!("--scratch=connection.url={}", self.jdbc_url("localhost", "copy"));

        let result = self
            .clusters
            .shadow(&["sink", &scratch])
            .finish(2)
            .await
            .remove(0);

        assert!(result["reason"].as_str().unwrap().contains("already has rows"));
    }

    /// Each source has one setting more than in Kafka Connect, and a trigger changes the rows of the sink.
    async fn planted_differences_are_reported(&self) {
        let transform = |class: &str, settings: &[&str]| {
            let own = settings.iter().map(|setting| format!("transforms.t.{setting}"));
            Vec::from_iter(
                ["transforms=t".to_owned(), format!("transforms.t.type={class}")]
                    .into_iter()
                    .chain(own),
            )
        };
        let builtin = |class: &str, settings: &[&str]| transform(&format!("{TRANSFORMS}.{class}"), settings);
        let set = |setting: &str| vec![setting.to_owned()];
        let routing = [
            "partition.payload.fields=change.customer",
            "partition.topic.num=3",
        ];
        let plants: [(&str, Vec<String>, &[&str]); 8] = [
            ("postgres", set("skipped.operations=u"), &["missing"]),
            (
                "mysql",
                builtin("InsertHeader", &["header=origin", "value.literal=x"]),
                &["header.origin"],
            ),
            (
                "postgres",
                transform("io.debezium.transforms.partitions.PartitionRouting", &routing),
                &["partition"],
            ),
            (
                "mysql",
                set("column.mask.with.3.chars=shop.orders.customer"),
                &["value.after.customer"],
            ),
            (
                "avro",
                set("column.propagate.source.type=.*total"),
                &["value_schema.after.total", "value_schema_id"],
            ),
            (
                "file",
                builtin("RegexRouter", &["regex=.*", "replacement=other"]),
                &["topic"],
            ),
            ("sink", Vec::new(), &["row.note"]),
            ("sink", set("field.exclude.list=weight"), &["table.weight"]),
        ];

        let mut shadows = Vec::new();
        for (name, settings, _) in &plants {
            let settings = Vec::from_iter(settings.iter().map(|setting| format!("--set={setting}")));
            let mut arguments = vec![*name, "--for=10s", "--lag-timeout=15s"];
            arguments.extend(settings.iter().map(String::as_str));
            shadows.push(self.clusters.shadow(&arguments));
        }
        for (shadow, (name, _, expected)) in shadows.into_iter().zip(plants) {
            let result = shadow.finish(1).await.remove(0);
            let found = differences(&result);
            assert!(
                expected.iter().all(|field| found.contains_key(field)),
                "{name}: {found:?}"
            );
        }
    }

    async fn killed_worker_leaves_no_slot(&mut self) {
        let mut shadow = self.clusters.shadow(&["postgres", "outbox", "mysql", "--for=1h"]);
        shadow.wait_until_comparing().await;
        self.wait_for_temporary_slots(2).await;

        self.clusters.new.running.pop().unwrap().kill().unwrap();

        self.wait_for_temporary_slots(0).await;
        assert!(
            shadow
                .finish(2)
                .await
                .iter()
                .all(|result| result["state"] == "FAILED")
        );
    }
}

/// Changes each row that the sink writes to production's table.
const CHANGED_NOTES: &str = "CREATE FUNCTION change() RETURNS trigger AS $$BEGIN NEW.note = 'changed'; RETURN NEW; END$$ \
                             LANGUAGE plpgsql; CREATE TRIGGER change BEFORE INSERT OR UPDATE ON postgres_public_orders \
                             FOR EACH ROW EXECUTE FUNCTION change()";

#[tokio::test(flavor = "multi_thread")]
async fn shadows_of_debezium_match_under_writes_and_leave_production_unchanged() {
    let services = Services::private(&SERVERS).await.unwrap();
    let mut production = Production::start(&services).await;
    let _numbers = Numbers::write_to(&production.clusters.old.folder.path().join("numbers.txt"));
    production.create_connectors().await;
    let mut writers = JoinSet::new();
    for engine in [Service::Postgres, Service::MySql] {
        writers.spawn(write_forever(
            open(&services, engine, "shop").await,
            engine == Service::Postgres,
        ));
    }
    production.wait_for_records().await;
    let before = production.inventory().await;

    production.only_a_listed_default_differs().await;
    production.production_is_refused_as_a_scratch_target().await;
    open(&services, Service::Postgres, "copy")
        .await
        .execute(CHANGED_NOTES)
        .await;
    production.planted_differences_are_reported().await;
    production.killed_worker_leaves_no_slot().await;

    assert_eq!(production.inventory().await, before);
    assert!(writers.try_join_next().is_none(), "a write has failed");
}
