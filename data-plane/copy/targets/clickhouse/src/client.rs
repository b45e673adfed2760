//! Sends statements to ClickHouse's HTTP interface. It never retries.

use std::sync::Arc;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use reqwest::header::AUTHORIZATION;
use reqwest::{Response, Url};
use serde::de::DeserializeOwned;
use towpath_connect::ConfigMap;
use towpath_connect::database_url::{DatabaseUrl, split_port};
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::target::URL;
use towpath_connector_kit::SettingError;
use towpath_http_client::{Credentials, Proxy, Tls, Verification, check_host, read_body};

use crate::errors::RequestError;
use crate::keys::{PASSWORD, TLS_SCHEME, TRUST_STORE, USER, declaration};
use crate::settings::{MAX_INSERT_TIME, Settings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The read timeout. It is longer than the two minutes for which the server waits for a table's lock.
const READ_TIMEOUT: Duration = MAX_INSERT_TIME;
/// The idle timeout. It is below the server's `keep_alive_timeout`, so that no request meets a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of bytes read from an error response. The limit is high because an error can quote its statement,
/// and the error code's name comes at the end.
const MAX_ERROR_BYTES: usize = 16 << 20;
const DEFAULT_MAX_QUERY_BYTES: usize = 256 << 10;
/// The settings on which correctness depends, and which a user's profile could change.
const SETTINGS: [(&str, &str); 26] = [
    ("aggregate_functions_null_for_empty", "0"),
    ("async_insert", "0"),
    ("data_type_default_nullable", "0"),
    ("final", "0"),
    ("force_index_by_date", "0"),
    ("force_primary_key", "0"),
    ("http_write_exception_in_output_format", "0"),
    ("join_use_nulls", "0"),
    ("limit", "0"),
    ("max_partitions_per_insert_block", "0"),
    ("offset", "0"),
    ("output_format_json_quote_64bit_integers", "0"),
    ("use_query_cache", "0"),
    ("use_skip_indexes_if_final_exact_mode", "1"),
    // Skip dependency checks. DDL runs after its commit, so a user's dictionary or view that blocked it would stop all
    // tables.
    ("check_referential_table_dependencies", "0"),
    ("check_table_dependencies", "0"),
    // Make each insert one part, which readers see all at once.
    ("max_insert_threads", "1"),
    ("min_insert_block_size_bytes", "268435456"),
    ("min_insert_block_size_rows", "16777216"),
    // Make an exceeded limit fail the query instead of truncating its result.
    ("join_overflow_mode", "throw"),
    ("read_overflow_mode", "throw"),
    ("result_overflow_mode", "throw"),
    ("set_overflow_mode", "throw"),
    ("timeout_overflow_mode", "throw"),
    // Let the server rewrite parts in the background while the stream continues.
    ("alter_sync", "0"),
    ("mutations_sync", "0"),
];

pub(crate) struct Client {
    http: reqwest::Client,
    url: Url,
    pub(crate) login: Credentials,
    /// The database of the views.
    pub(crate) database: String,
    /// The database of the storages and the sink's state.
    pub(crate) storage_database: String,
    pub(crate) settings: Settings,
}

/// A statement, followed by the rows if it is an insert.
pub(crate) struct Request {
    pub(crate) body: Vec<u8>,
    statement_bytes: usize,
    parameters: Vec<(&'static str, String)>,
}

impl Request {
    /// Starts an insert, to whose `body` the caller appends rows in RowBinary.
    pub(crate) fn with_rows(statement: &str) -> Self {
        let mut request = Self::from(format!("{statement} FORMAT RowBinary\n"));
        request
            .parameters
            .push(("max_execution_time", MAX_INSERT_TIME.as_secs().to_string()));
        request
    }

    /// Makes the server end any running query with the same `id` before it starts this one.
    pub(crate) fn exclusive(mut self, id: &str) -> Self {
        self.parameters.push(("query_id", format!("towpath-{id}")));
        self.parameters.push(("replace_running_query", "1".to_owned()));
        self
    }

    /// Makes the server compute the new part's column statistics, which it otherwise does only in merges.
    pub(crate) fn with_statistics(mut self) -> Self {
        self.parameters
            .push(("materialize_statistics_on_insert", "1".to_owned()));
        self
    }

    pub(crate) fn row_bytes(&self) -> usize {
        self.body.len() - self.statement_bytes
    }
}

impl From<String> for Request {
    fn from(statement: String) -> Self {
        Self {
            statement_bytes: statement.len(),
            body: statement.into_bytes(),
            parameters: Vec::new(),
        }
    }
}

impl Client {
    pub(crate) fn from_config(config: &ConfigMap) -> Result<Arc<Self>, SettingError> {
        Self::new(config.get("name").unwrap_or_default(), config)
    }

    pub(crate) fn new(sink: &str, config: &ConfigMap) -> Result<Arc<Self>, SettingError> {
        let get = |key: &str| config.get(key).filter(|value| !value.is_empty());
        let (url, database) = get(URL)
            .and_then(parse_url)
            .ok_or_else(|| SettingError::new(URL, "must have the form `clickhouse://HOST:PORT/DATABASE`"))?;
        check_host(URL, &url)?;
        if url.scheme() == "http" && get(TRUST_STORE).is_some() {
            return Err(SettingError::new(
                TRUST_STORE,
                format!("needs a `{TLS_SCHEME}://` URL"),
            ));
        }

        let tls = Tls::read(
            "",
            |key| get(key).filter(|_| key == TRUST_STORE),
            Verification::Full,
        )?;
        let http = towpath_http_client::builder(&tls, &Proxy::Direct)?
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .no_gzip()
            .build()
            .map_err(|cause| SettingError::new(URL, format!("cannot be used: {cause}")))?;

        Ok(Arc::new(Self {
            http,
            url,
            login: Credentials::new(get(USER).unwrap_or("default"), get(PASSWORD).unwrap_or_default()),
            storage_database: format!("{database}_towpath_{sink}"),
            database,
            settings: Settings::from_config(config)?,
        }))
    }

    /// Returns the quoted, qualified name of a view.
    pub(crate) fn view(&self, name: &str) -> String {
        format!("{}.{}", quote_identifier(&self.database), quote_identifier(name))
    }

    /// Returns the quoted, qualified name of a table in the storage database.
    pub(crate) fn table(&self, name: &str) -> String {
        format!(
            "{}.{}",
            quote_identifier(&self.storage_database),
            quote_identifier(name)
        )
    }

    /// Runs a statement that has no result.
    pub(crate) async fn execute(&self, request: impl Into<Request>) -> Result<(), RequestError> {
        // Check the body too, because the server can send an error after status 200.
        match self.text(request).await?.trim() {
            "" => Ok(()),
            error => Err(RequestError::from_response(200, error)),
        }
    }

    /// Runs a statement that the copy can do without. Returns the server's refusal, if any.
    pub(crate) async fn attempt(
        &self,
        statement: impl Into<Request>,
    ) -> Result<Option<RequestError>, RequestError> {
        match self.execute(statement).await {
            Err(error) if error.is_outage() => Err(error),
            outcome => Ok(outcome.err()),
        }
    }

    /// Runs a query with a small result. `T` is a tuple or a struct with the columns in order.
    pub(crate) async fn query<T: DeserializeOwned>(&self, query: &str) -> Result<Vec<T>, RequestError> {
        let text = self.text(format!("{query} FORMAT JSONCompactEachRow")).await?;
        let rows = text.lines().map(serde_json::from_str);
        rows.collect::<Result<_, _>>()
            .map_err(|_| RequestError::malformed())
    }

    pub(crate) async fn query_one<T: DeserializeOwned>(&self, query: &str) -> Result<T, RequestError> {
        self.query(query).await?.pop().ok_or_else(RequestError::malformed)
    }

    pub(crate) async fn text(&self, request: impl Into<Request>) -> Result<String, RequestError> {
        Ok(self.send(request.into()).await?.text().await?)
    }

    pub(crate) async fn send(&self, request: Request) -> Result<Response, RequestError> {
        let max_query_bytes = DEFAULT_MAX_QUERY_BYTES.max(2 * request.statement_bytes);
        let post = self
            .http
            .post(self.url.clone())
            .query(&[("max_query_size", max_query_bytes)])
            .query(&request.parameters)
            .header(AUTHORIZATION, self.login.basic_header());
        let mut response = post.body(request.body).send().await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let mut body = Vec::new();
        read_body(&mut response, &mut body, MAX_ERROR_BYTES).await?;
        Err(RequestError::from_response(
            response.status().as_u16(),
            &String::from_utf8_lossy(&body),
        ))
    }
}

/// Returns the HTTP URL and the database.
fn parse_url(text: &str) -> Option<(Url, String)> {
    let url = DatabaseUrl::parse(text.trim())?;
    let (host, port) = split_port(url.hosts, declaration().port_of(url.scheme)?);
    let is_tls = url.scheme.eq_ignore_ascii_case(TLS_SCHEME);
    let scheme = if is_tls { "https" } else { "http" };
    let http = Url::parse_with_params(&format!("{scheme}://{host}:{port}/"), SETTINGS).ok()?;
    let path = if url.path.is_empty() { "default" } else { url.path };
    Some((http, percent_decode_str(path).decode_utf8().ok()?.into_owned()))
}
