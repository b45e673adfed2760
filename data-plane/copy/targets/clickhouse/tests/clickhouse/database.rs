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

    /// Runs a statement, in which `$views` and `$storage` stand for the databases. Returns tab-separated rows.
    pub(crate) async fn sql(&self, statement: &str) -> String {
        self.sql_as("app", statement).await.unwrap()
    }

    pub(crate) async fn sql_as(&self, user: &str, statement: &str) -> Result<String, String> {
        let statement = statement
            .replace("$storage", "$views_towpath_sink")
            .replace("$views", &self.name);
        let request = reqwest::Client::new()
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
