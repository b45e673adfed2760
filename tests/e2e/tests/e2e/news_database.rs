//! The news database and the two connector configurations of the README's scenario.

use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

/// The news database of one test. It is named as in the README's scenario if the test depends on the name.
pub(crate) struct News {
    pub(crate) database: String,
    url: String,
}

impl News {
    /// Creates the database and an `articles` table with `rows` rows.
    pub(crate) async fn create(services: &Services, database: &str, rows: u32) -> Self {
        let mariadb = services.mariadb();
        let (host, port) = (&mariadb.host, mariadb.port);
        let news = Self {
            database: database.to_owned(),
            url: format!("jdbc:mysql://{host}:{port}/{database}"),
        };
        news.sql(
            services,
            &format!("DROP DATABASE IF EXISTS {database}; CREATE DATABASE {database}"),
        )
        .await;
        news.create_table(services, "articles").await;
        news.insert(services, "articles", 1, rows).await;
        news
    }

    pub(crate) async fn create_table(&self, services: &Services, table: &str) {
        let sql = format!(
            "CREATE TABLE {}.{table} (
               id INT NOT NULL PRIMARY KEY, internal_id VARCHAR(20) NOT NULL, title TEXT NOT NULL,
               price DECIMAL(10,2), published DATETIME, note VARCHAR(50)
             ) CHARACTER SET utf8mb4",
            self.database
        );
        self.sql(services, &sql).await;
    }

    /// Inserts rows with the IDs `from` to `to`. The text has emoji and quotes, and every third price and every fifth
    /// note is null.
    pub(crate) async fn insert(&self, services: &Services, table: &str, from: u32, to: u32) {
        let sql = format!(
            "USE {}; INSERT INTO {table}
             SELECT seq, CONCAT('secret-', seq), CONCAT('Article \"', seq, '\" it''s 😀'),
                    IF(seq % 3 = 0, NULL, seq / 4), '2026-11-22 10:11:12', IF(seq % 5 = 0, NULL, 'note')
             FROM seq_{from}_to_{to}",
            self.database
        );
        self.sql(services, &sql).await;
    }

    pub(crate) async fn sql(&self, services: &Services, sql: &str) {
        services
            .tool(Service::MariaDb, &["-e", sql])
            .await
            .expect("the statement is fine");
    }

    /// The scenario's source configuration, with this test's topic prefix.
    pub(crate) fn source(&self, prefix: &str) -> Value {
        json!({
            "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
            "connection.url": self.url,
            "connection.user": "app",
            "connection.password": "secret",
            "table.include.list": "articles",
            "mode": "incrementing",
            "incrementing.column.name": "id",
            "topic.prefix": prefix,
            "poll.interval.ms": "200",
        })
    }
}

/// Adds the transforms of the scenario.
pub(crate) fn with_transforms(mut config: Value, prefix: &str) -> Value {
    let transforms = json!({
        "transforms": "dropField,routeByStatus",
        "transforms.dropField.type": "org.apache.kafka.connect.transforms.ReplaceField$Value",
        "transforms.dropField.exclude": "internal_id",
        "transforms.routeByStatus.type": "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.routeByStatus.regex": format!("{prefix}(.*)"),
        "transforms.routeByStatus.replacement": format!("{prefix}v2-$1"),
    });
    merge(&mut config, transforms);
    config
}

/// The scenario's search sink configuration.
pub(crate) fn search(services: &Services, topics: &Value) -> Value {
    let mut config = json!({
        "connector.class": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
        "connection.url": services.opensearch_url(),
        "key.ignore": "true",
        "tasks.max": "1",
    });
    merge(&mut config, topics.clone());
    config
}

pub(crate) fn merge(config: &mut Value, more: Value) {
    let (Value::Object(config), Value::Object(more)) = (config, more) else {
        panic!("both are objects")
    };
    config.extend(more);
}

/// An index, accessed through the search engine's own API.
pub(crate) struct Index {
    url: String,
}

impl Index {
    pub(crate) fn new(services: &Services, name: &str) -> Self {
        Self {
            url: format!("{}/{name}", services.opensearch_url()),
        }
    }

    /// The number of searchable documents, or 0 if the index or the engine is unavailable.
    pub(crate) async fn count(&self) -> u64 {
        let _refreshed = towpath_testkit::http::client()
            .post(format!("{}/_refresh", self.url))
            .send()
            .await;
        let Ok(answer) = towpath_testkit::http::get(format!("{}/_count", self.url)).await else {
            return 0;
        };
        answer
            .json::<Value>()
            .await
            .ok()
            .and_then(|body| body["count"].as_u64())
            .unwrap_or(0)
    }

    /// The exact number of distinct IDs. The engine's own cardinality aggregation is only an estimate.
    pub(crate) async fn distinct_ids(&self) -> u64 {
        let query = json!({ "size": 0, "aggs": { "ids": { "terms": { "field": "id", "size": 60_000 } } } });
        let answer = self.search(&query).await;
        let buckets = answer["aggregations"]["ids"]["buckets"]
            .as_array()
            .map_or(0, Vec::len);
        u64::try_from(buckets).unwrap_or(u64::MAX)
    }

    /// Like [`Index::distinct_ids`], but refreshes the index first and returns 0 if the engine is unavailable.
    pub(crate) async fn distinct_ids_settled(&self) -> u64 {
        if self.count().await == 0 {
            0
        } else {
            self.distinct_ids().await
        }
    }

    /// Sends the lines of a bulk request, all of which must succeed.
    pub(crate) async fn bulk(&self, lines: &[Value]) {
        let lines: Vec<String> = lines.iter().map(Value::to_string).collect();
        let request = towpath_testkit::http::client()
            .post(format!("{}/_bulk", self.url))
            .header("Content-Type", "application/x-ndjson")
            .body(lines.join("\n") + "\n");
        let answer: Value = request.send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["errors"], false, "{answer}");
    }

    pub(crate) async fn delete(&self) {
        let answer = towpath_testkit::http::client().delete(&self.url).send().await;
        answer.unwrap().error_for_status().unwrap();
    }

    pub(crate) async fn search(&self, query: &Value) -> Value {
        let request = towpath_testkit::http::client()
            .post(format!("{}/_search", self.url))
            .json(query);
        request
            .send()
            .await
            .expect("the search engine answers")
            .json()
            .await
            .expect("an answer in JSON")
    }
}
