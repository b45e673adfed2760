//! Sends statements as text, and reads their results one row at a time.

use mysql_async::prelude::Queryable;
use mysql_async::{QueryResult, TextProtocol, Value};

use super::{MySqlClient, errors, watched};
use crate::error::DbError;

pub type TextRow = Vec<Option<Vec<u8>>>;

impl MySqlClient {
    /// Sends one or more statements, after discarding any unread results.
    pub async fn send(&mut self, sql: &[u8]) -> Result<(), DbError> {
        self.is_reading = true;
        let (conn, watchdog) = self.conn()?;
        let sent = watched(watchdog, conn.query_iter(sql)).await.map(drop);
        self.is_reading = !matches!(sent, Err(mysql_async::Error::Server(_)));
        sent.map_err(|error| errors::while_running(error, &self.display_url))
    }

    /// The numbers of affected rows and of warnings, if the current statement is not a query.
    pub fn counts(&mut self) -> Result<(u64, u16), DbError> {
        let (conn, _) = self.conn()?;
        Ok((conn.affected_rows(), conn.get_warnings()))
    }

    /// How many existing rows the current `INSERT` has changed. The server omits this if the statement has only one row.
    pub fn duplicates(&mut self) -> Result<Option<u64>, DbError> {
        let (conn, _) = self.conn()?;
        // The text is "Records: 3  Duplicates: 2  Warnings: 0", or a translation.
        let summary = conn.info();
        let words = summary.split(|character: char| !character.is_ascii_digit());
        Ok(words.filter_map(|word| word.parse().ok()).nth(1))
    }

    /// Returns the next row, or `None` at the end of each statement's result.
    pub async fn next_row(&mut self) -> Result<Option<TextRow>, DbError> {
        self.is_reading = true;
        let (conn, watchdog) = self.conn()?;
        let mut result = QueryResult::<TextProtocol>::new(conn);
        let row = watched(watchdog, result.next()).await;
        drop(result);
        self.is_reading = matches!(row, Ok(Some(_)));
        let row = row.map_err(|error| errors::while_running(error, &self.display_url))?;
        let bytes = |value| match value {
            Some(Value::Bytes(bytes)) => Some(bytes),
            _ => None,
        };
        Ok(row.map(|row| row.unwrap_raw().into_iter().map(bytes).collect()))
    }
}
