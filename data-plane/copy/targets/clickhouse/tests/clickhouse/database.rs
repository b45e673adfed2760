//! A test's own pair of databases, which it queries without the target's code.

use towpath_connect::ConfigMap;
use towpath_testkit::{Service, Services, process_tag};

pub(crate) struct Database {
    pub(crate) url: String,
    pub(crate) name: String,
}

impl Database {
    pub(crate) async fn new(test: &str) -> Self {
        let services = Services::require(&[Service::ClickHouse]).await.unwrap();
        Self {
            url: services.clickhouse_url().to_owned(),
            name: format!("limited_{test}_{}", process_tag()),
        }
    }

    pub(crate) fn config(&self) -> ConfigMap {
        let url = format!("{}/{}", self.url.replace("http", "clickhouse"), self.name);
        ConfigMap::from_iter([
            ("name", "sink"),
            ("copy.ordered", "true"),
            ("connection.url", url.as_str()),
            ("connection.user", "limited"),
            ("connection.password", "secret"),
        ])
    }

    pub(crate) fn config_with(&self, key: &str, value: &str) -> ConfigMap {
        let mut config = self.config();
        config.insert(key, value);
        config
    }

    pub(crate) fn with_layout(&self, clauses: &str) -> ConfigMap {
        self.config_with("clickhouse.layouts", &format!("orders: {clauses}"))
    }

    /// Returns the number of rows that the server reads for a query.
    pub(crate) async fn rows_read(&self, query: &str) -> u64 {
        let result = self.sql(&format!("{query} FORMAT JSON")).await;
        let result: serde_json::Value = serde_json::from_str(&result).unwrap();
        result["statistics"]["rows_read"].as_u64().unwrap()
    }

    /// Runs a statement, in which `$views` and `$storage` stand for the databases. Returns tab-separated rows.
    pub(crate) async fn sql(&self, statement: &str) -> String {
        self.sql_as("app", statement).await.unwrap()
    }

    pub(crate) async fn sql_as(&self, user: &str, statement: &str) -> Result<String, String> {
        let statement = statement
            .replace("$storage", "$views_towpath_sink")
            .replace("$views", &self.name);
        let request = towpath_testkit::http::client()
            .post(&self.url)
            .basic_auth(user, Some("secret"));
        let response = request.body(statement).send().await.unwrap();
        let is_success = response.status().is_success();
        let text = response.text().await.unwrap().trim_end().to_owned();
        if is_success { Ok(text) } else { Err(text) }
    }

    pub(crate) async fn clear(&self) {
        self.sql("DROP DATABASE IF EXISTS $views").await;
        self.sql("DROP DATABASE IF EXISTS $storage").await;
    }
}
