//! One of the sink's connections to the target database.

use towpath_copy::sink::Place;
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;
use towpath_sql_target::settings::OrderedSettings;

use crate::link::{Answer, Link};
use crate::schema::OwnSchema;

/// A connection, and the sink's schema in its database. It remembers nothing about tables or transactions, so a
/// function that takes only `&Database` changes nothing but the server.
///
/// The link is replaced only between transactions, and only if it was retired.
pub(super) struct Database {
    link: Link,
    own: OwnSchema,
    connection: Connection,
}

impl Database {
    pub(super) fn new(link: Link, settings: &OrderedSettings) -> Self {
        Self {
            link,
            own: OwnSchema::new(&settings.schema),
            connection: settings.connection.clone(),
        }
    }

    pub(super) fn link(&self) -> &Link {
        &self.link
    }

    pub(super) fn own(&self) -> &OwnSchema {
        &self.own
    }

    /// Returns a table's qualified and quoted name.
    pub(super) fn table(&self, place: &Place) -> String {
        self.own.table(place)
    }

    pub(super) async fn run(&self, sql: &str) -> Result<(), DbError> {
        self.link.run(sql).await
    }

    /// See [`Link::rows`].
    pub(super) fn rows<const N: usize>(&self, sql: &str) -> Answer<'_, Vec<[String; N]>> {
        self.link.rows(sql)
    }

    /// See [`Link::value`].
    pub(super) async fn value(&self, sql: &str) -> Result<Option<String>, DbError> {
        self.link.value(sql).await
    }

    /// See [`Link::extend_begin`].
    pub(super) fn extend_begin(&mut self, statement: &str) {
        self.link.extend_begin(statement);
    }

    /// Replaces a retired link. The next transaction's fencing check detects if the stored state has changed.
    pub(super) async fn reconnect_if_retired(&mut self) -> Result<(), DbError> {
        if self.link.is_retired() {
            let link = Link::open(&self.connection).await?;
            std::mem::replace(&mut self.link, link).close().await;
        }
        Ok(())
    }

    pub(super) async fn rollback(&mut self) -> Result<(), DbError> {
        if self.link.is_retired() {
            return self.reconnect_if_retired().await;
        }
        self.link.run("ROLLBACK").await
    }

    pub(super) async fn close(self) {
        self.link.close().await;
    }
}
