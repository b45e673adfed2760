//! The connection that a task's background work shares. It stays in use while the task is paused or blocked.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::timeout;
use towpath_postgres_wire::{Connection, Error, Tuple};

use crate::settings::Settings;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Monitor {
    pub(crate) settings: Arc<Settings>,
    /// The idle connection. A caller takes it out, and returns it only on success.
    pub(crate) kept: Mutex<Option<Connection>>,
}

impl Monitor {
    pub(crate) fn new(settings: &Arc<Settings>) -> Arc<Self> {
        Arc::new(Self {
            settings: Arc::clone(settings),
            kept: Mutex::default(),
        })
    }

    /// Runs a query and returns its last row.
    pub(crate) async fn query(&self, sql: &str) -> Result<Option<Tuple>, Error> {
        let mut kept = self.kept.lock().await;
        let query = async {
            let mut connection = self.take_or_open(&mut kept).await?;
            let row = connection.query(sql).await?.pop();
            *kept = Some(connection);
            Ok(row)
        };
        let outcome = timeout(TIMEOUT, query).await;
        outcome.unwrap_or_else(|_| Err(Error::transient("the query timed out")))
    }

    pub(crate) async fn take_or_open(&self, kept: &mut Option<Connection>) -> Result<Connection, Error> {
        if let Some(connection) = kept.take() {
            return Ok(connection);
        }
        let mut connection = Connection::open(&self.settings.connection).await?;
        // Tag this connection's queries, because validation can look for the running task's tag at any time.
        connection.tag_queries(&session_tag(&self.settings));
        // Set a lock timeout, because a check can be blocked by DDL, and each attempt would otherwise leave a session
        // behind.
        connection.set(&["lock_timeout = '1s'"]).await?;
        Ok(connection)
    }
}

/// An SQL comment with which a running task marks its queries. Validation is not told whether a connector is new, so
/// this is how it recognizes that the reader of an active slot is the connector itself.
pub(crate) fn session_tag(settings: &Settings) -> String {
    let prefix = settings.common.naming.prefix.as_str().replace('*', "");
    format!("/* slot.name={} topic.prefix={prefix} */", settings.slot.name)
}
