//! Tests converters that use a schema registry, copying a constantly growing table through Kafka into a file.

mod changes;
mod cloud_events;
mod outages;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use towpath_testkit::{Service, Services};

use crate::cluster::Cluster;
use crate::news_database::merge;
use crate::sequence_load::{Arrivals, connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of rows that must arrive before the next step, which takes about a second.
const SOME: usize = 200;

/// A table whose rows are numbered from 0, with a new one every few milliseconds.
struct Load {
    services: Arc<Services>,
    database: String,
    writer: JoinSet<()>,
}

impl Load {
    async fn start(services: &Arc<Services>, database: &str) -> Self {
        let create = format!(
            "DROP DATABASE IF EXISTS {database}; CREATE DATABASE {database}; USE {database};
             CREATE TABLE numbers (id INT NOT NULL PRIMARY KEY, amount INT); CREATE TABLE go_on (yes INT);
             INSERT INTO go_on VALUES (1)"
        );
        sql(services, &create).await;
        // The loop is bounded, so that it ends even if the test dies before stopping it.
        let insert = format!(
            "USE {database};\nDELIMITER //\nBEGIN NOT ATOMIC
               DECLARE n INT DEFAULT 0;
               WHILE n < 100000 AND EXISTS (SELECT 1 FROM go_on) DO
                 INSERT INTO numbers (id, amount) VALUES (n, n);
                 SET n = n + 1;
                 DO SLEEP(0.004);
               END WHILE;
             END //"
        );
        let mut writer = JoinSet::new();
        let its_services = Arc::clone(services);
        writer.spawn(async move { drop(sql(&its_services, &insert).await) });
        Self {
            services: Arc::clone(services),
            database: database.to_owned(),
            writer,
        }
    }

    async fn alter(&self, change: &str) {
        let alter = format!("ALTER TABLE {}.numbers {change}", self.database);
        sql(&self.services, &alter).await;
    }

    /// Stops writing and returns the number of rows.
    async fn stop(mut self) -> u64 {
        let database = &self.database;
        sql(&self.services, &format!("DELETE FROM {database}.go_on")).await;
        self.writer.join_next().await.unwrap().unwrap();
        let count = sql(
            &self.services,
            &format!("SELECT COUNT(*) FROM {database}.numbers"),
        )
        .await;
        count.lines().last().unwrap().parse().unwrap()
    }

    fn source(&self, prefix: &str) -> Value {
        let mariadb = self.services.mariadb();
        json!({
            "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector", "tasks.max": "1",
            "connection.url": format!("jdbc:mysql://{}:{}/{}", mariadb.host, mariadb.port, self.database),
            "connection.user": mariadb.user, "connection.password": mariadb.password,
            "table.include.list": "numbers", "mode": "incrementing", "incrementing.column.name": "id",
            "topic.prefix": prefix, "poll.interval.ms": "100",
            "transforms": "key,id", "transforms.key.type": "org.apache.kafka.connect.transforms.ValueToKey",
            "transforms.key.fields": "id", "transforms.id.type": "org.apache.kafka.connect.transforms.ExtractField$Key",
            "transforms.id.field": "id",
        })
    }
}

async fn sql(services: &Services, sql: &str) -> String {
    let outcome = services.tool(Service::MariaDb, &["-e", sql]).await;
    outcome.expect("the statement is fine")
}

/// The settings that select `AvroConverter` for keys and values.
pub(crate) fn avro(url: &str) -> Value {
    let class = "io.confluent.connect.avro.AvroConverter";
    json!({
        "key.converter": class, "key.converter.schema.registry.url": url,
        "value.converter": class, "value.converter.schema.registry.url": url,
    })
}

/// A source of the rows, and a sink that writes their numbers to a file.
struct Pipeline {
    source: String,
    sink: String,
    topic: String,
    arrivals: Arrivals,
}

impl Pipeline {
    /// `more` applies to both connectors. The source and the sink each get their own registry URL.
    async fn start(
        cluster: &Cluster,
        load: &Load,
        name: &str,
        ([source_url, sink_url], more): ([&str; 2], &Value),
    ) -> Self {
        let name = unique_name(name);
        let file = cluster.file(&name);
        let way = Self {
            source: format!("{name}-source"),
            sink: format!("{name}-sink"),
            topic: format!("{name}-numbers"),
            arrivals: Arrivals::at(&file),
        };
        let mut source = load.source(&format!("{name}-"));
        let mut sink = connector("FileStreamSink", &file, ("topics", &way.topic));
        let number = json!({
            "transforms": "id", "transforms.id.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
            "transforms.id.field": "id",
        });
        merge(&mut sink, number);
        for (config, url) in [(&mut source, source_url), (&mut sink, sink_url)] {
            merge(config, avro(url));
            merge(config, more.clone());
        }
        cluster.rest.create(&way.source, source).await;
        cluster.rest.create(&way.sink, sink).await;
        way.arrivals.wait_for_more(SOME).await;
        way
    }
}
