//! The OpenSearch indexes of a case. Each has the name of its table.

use std::time::Duration;

use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde_json::Value;
use tokio::task::JoinSet;

use super::tables::Tables;
use crate::Outcome;
use crate::rest::Rest;

/// The number of concurrent bulk requests. A shard indexes each request on one thread, so a single request would leave
/// cores idle.
const REQUESTS_IN_FLIGHT: usize = 4;
const BULK_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Search<'t> {
    rest: Rest,
    tables: &'t Tables,
}

impl<'t> Search<'t> {
    pub(super) fn new(url: &str, tables: &'t Tables) -> Self {
        Self {
            rest: Rest::new(url.to_owned()),
            tables,
        }
    }

    /// Sends a request to all of the case's indexes.
    async fn call(&self, method: Method, path: &str) -> Outcome<Value> {
        let path = format!("/{}_*{path}", self.tables.prefix);
        match self.rest.call(method, &path, None).await? {
            (status, body) if status.is_success() => Ok(body),
            (status, body) => Err(format!("OpenSearch rejected `{path}`: {status} {body}").into()),
        }
    }

    /// The number of writes so far. Unlike a count of the documents, it needs no refresh.
    pub(super) async fn writes(&self) -> Outcome<u32> {
        let stats = self.call(Method::GET, "/_stats/indexing").await?;
        let total = stats["_all"]["primaries"]["indexing"]["index_total"].as_u64();
        Ok(u32::try_from(total.unwrap_or(0))?)
    }

    /// Fails unless there is one document for each row. Then deletes the indexes.
    pub(super) async fn verify_and_delete(&self) -> Outcome<()> {
        self.call(Method::POST, "/_refresh").await?;
        let counted = self.call(Method::GET, "/_count").await?;
        let found = counted["count"].as_u64().unwrap_or(0);
        let expected = self.tables.records;
        if found != u64::from(expected) {
            return Err(format!("the index has {found} documents, instead of {expected}").into());
        }

        self.call(Method::DELETE, "").await.map(drop)
    }

    /// Sends bulk requests, each given as an index and a body. A rejected document fails the later verification.
    pub(super) async fn write(&self, batches: Vec<(&str, String)>) -> Outcome<()> {
        let client = towpath_testkit::http::client();
        let mut requests: JoinSet<reqwest::Result<reqwest::Response>> = JoinSet::new();
        for (index, body) in batches {
            if requests.len() >= REQUESTS_IN_FLIGHT
                && let Some(response) = requests.join_next().await
            {
                response??.error_for_status()?;
            }
            let request = client.post(format!("{}/{index}/_bulk?filter_path=errors", self.rest.base));
            let request = request.header(CONTENT_TYPE, "application/x-ndjson");
            requests.spawn(request.timeout(BULK_TIMEOUT).body(body).send());
        }
        while let Some(response) = requests.join_next().await {
            response??.error_for_status()?;
        }
        Ok(())
    }
}
