//! Compares the native implementation of Debezium's JDBC sink with the JAR. `debezium_sink.jsonl` has the fields that
//! the JAR writes correctly; `@` abbreviates the prefix of the propagated source types.

use reqwest::Method;
use serde_json::{Map, Value, json};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Service, Services, wait_until_eq};

use super::{TIMEOUT, start_with};
use crate::cluster::Cluster;
use crate::sequence_load::unique_name;

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
/// The prefixes of the two tables, named after the implementation that creates them.
const TABLES: [&str; 2] = ["java", "native"];

/// A database with two copies of a topic.
struct Copies<'a> {
    services: &'a Services,
    cluster: &'a Cluster,
    service: Service,
    name: String,
    fields: Vec<Value>,
}

impl<'a> Copies<'a> {
    async fn new(services: &'a Services, cluster: &'a Cluster, service: Service) -> Self {
        let name = unique_name(&format!("sink_{service:?}"))
            .replace('-', "_")
            .to_lowercase();
        let mut copies = Self {
            services,
            cluster,
            service,
            name,
            fields: Vec::new(),
        };
        let lines = include_str!("debezium_sink.jsonl").replace('@', "__debezium.source.column.");
        for line in lines.lines() {
            let mut field: Value = serde_json::from_str(line).unwrap();
            field["optional"] = (field["optional"] != false).into();
            if field["only"].as_str().is_none_or(|only| only == copies.scheme()) {
                copies.fields.push(field);
            }
        }
        let create = format!("CREATE DATABASE {}", copies.name);
        if service == Service::Postgres {
            services
                .tool(service, &["-d", "app", "-c", &create])
                .await
                .unwrap();
            let extensions = "CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION citext";
            copies.sql(extensions).await.unwrap();
        } else {
            services.tool(service, &["-e", &create]).await.unwrap();
        }
        copies
    }

    fn scheme(&self) -> &'static str {
        match self.service {
            Service::Postgres => "postgresql",
            _ => "mariadb",
        }
    }

    async fn sql(&self, sql: &str) -> Option<String> {
        let arguments: &[&str] = match self.service {
            Service::Postgres => &["-d", &self.name, "-Atc", sql],
            _ => &[&self.name, "--binary-as-hex", "-Ne", sql],
        };
        self.services.tool(self.service, arguments).await.ok()
    }

    fn topic(&self) -> String {
        format!("{}.Items", self.name)
    }

    /// Creates or changes the connector of a table.
    async fn run(&self, table: &str, host: Option<&str>, implementation: &str) {
        let server = match self.service {
            Service::Postgres => self.services.postgres(),
            _ => self.services.mariadb(),
        };
        let mut config = json!({
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": self.topic(),
            "connection.url": format!("jdbc:{}://{}:{}/{}", self.scheme(), server.host, server.port, self.name),
            "connection.username": server.user, "connection.password": server.password,
            "key.converter": JSON, "value.converter": JSON, "value.converter.replace.null.with.default": "false",
            "table.name.format": format!("{table}_${{topic}}"), "field.exclude.list": format!("{}:secret", self.topic()),
            "insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": "true",
            "schema.evolution": "basic", "use.time.zone": "Asia/Tokyo",
        });
        if let Some(host) = host {
            config["java.host"] = host.into();
        }
        if implementation == "native" {
            config["change.events.rounding"] = "allow".into();
        }
        let (rest, path) = (&self.cluster.rest, format!("/connectors/{}-{table}", self.name));
        let (status, answer) = rest
            .call(Method::PUT, &format!("{path}/config"), Some(&config))
            .await;
        assert!(status.is_success(), "{answer}");
        let chosen = || async {
            let (_, status) = rest.call(Method::GET, &format!("{path}/status"), None).await;
            let (_, tasks) = rest.call(Method::GET, &format!("{path}/tasks"), None).await;
            let task = &tasks[0]["config"];
            let is_current = task.is_object() && task["java.host"].as_str() == host;
            json!([status["implementation"], is_current])
        };
        wait_until_eq(
            "the implementation",
            TIMEOUT,
            json!([implementation, true]),
            chosen,
        )
        .await
        .unwrap();
    }

    /// Builds a change event. The row with the ID 2 has null in every optional field.
    fn event(&self, op: &str, id: i32) -> (String, Option<String>) {
        let key = [
            json!({"field": "region", "type": "string", "value": "eu"}),
            json!({"field": "Id", "type": "int32", "value": id, "default": 0}),
        ];
        let secret = [json!({"field": "secret", "type": "string", "value": "x"})];
        let fields = [&self.fields[..], &secret, &key].concat();
        let values = |fields: &[Value]| -> Map<String, Value> {
            let entry = |field: &Value| {
                let is_null = id == 2 && field["optional"] == true;
                let value = if is_null {
                    Value::Null
                } else {
                    field["value"].clone()
                };
                (field["field"].as_str().unwrap().to_owned(), value)
            };
            fields.iter().map(entry).collect()
        };
        let row = |name| json!({"field": name, "type": "struct", "optional": true, "fields": fields});
        let envelope = json!({
            "type": "struct", "name": "shop.items.Envelope",
            "fields": [row("before"), row("after"), {"field": "op", "type": "string"}],
        });
        let mut payload = json!({"op": op});
        payload[if op == "d" { "before" } else { "after" }] = values(&fields).into();
        let key = json!({"schema": {"type": "struct", "fields": key}, "payload": values(&key)});
        (
            key.to_string(),
            Some(json!({"schema": envelope, "payload": payload}).to_string()),
        )
    }

    /// Writes the events, waits until both tables have these IDs, and compares their columns and rows.
    async fn assert_equal_after(&self, events: &[(&str, i32)], ids: &str) {
        let records: Vec<_> = events.iter().map(|(op, id)| self.event(op, *id)).collect();
        let topics = Topics::new(self.services.kafka_bootstrap());
        topics.write(&self.topic(), &records).await.unwrap();
        let mut copies = Vec::new();
        for table in TABLES {
            let table = format!("{table}_{}_Items", self.name);
            let query = format!("SELECT id FROM {table} ORDER BY id");
            let waited = wait_until_eq(&table, TIMEOUT, Some(ids.to_owned()), || self.sql(&query)).await;
            waited.unwrap_or_else(|error| panic!("{error}\n{}", self.cluster.logs()));
            let columns = match self.service {
                Service::Postgres => format!(
                    "SELECT attname, format_type(atttypid, atttypmod), attnotnull, \
                     regexp_replace(pg_get_expr(adbin, adrelid), '^nextval.*', 'nextval') \
                     FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) \
                     WHERE attrelid = '{table}'::regclass AND attnum > 0 ORDER BY attnum"
                ),
                _ => format!("SHOW COLUMNS FROM {table}"),
            };
            let rows = format!("SELECT * FROM {table} ORDER BY id");
            copies.push(self.sql(&columns).await.unwrap() + &self.sql(&rows).await.unwrap());
        }
        for (java, native) in copies[0].lines().zip(copies[1].lines()) {
            assert_eq!(java, native, "{}", self.scheme());
        }
        assert_eq!(copies[0], copies[1]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn debezium_sink_and_its_jar_create_equal_tables_and_continue_each_other() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::MariaDb])
        .await
        .unwrap();
    let cluster = start_with(&services, &["debezium-jdbc"], "").await;
    for service in [Service::Postgres, Service::MariaDb] {
        let mut copies = Copies::new(&services, &cluster, service).await;
        let topics = Topics::new(services.kafka_bootstrap());
        topics.create(&copies.topic(), 1, "delete").await.unwrap();
        copies.run("java", Some("shared"), "java").await;
        copies.run("native", None, "native").await;
        copies
            .assert_equal_after(&[("r", 1), ("c", 2), ("c", 3)], "1\n2\n3\n")
            .await;

        copies.run("java", Some("none"), "native").await;
        copies.run("native", Some("shared"), "java").await;
        let added = json!({"field": "added", "type": "int32", "optional": false, "default": 7, "value": 8});
        copies.fields.push(added);
        copies
            .assert_equal_after(&[("u", 2), ("d", 3), ("c", 4)], "1\n2\n4\n")
            .await;
    }
}
