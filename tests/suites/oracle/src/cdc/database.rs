//! What the runner needs from the database of a group of cases.

use async_trait::async_trait;
use serde_json::Value as Json;

use super::Group;
use crate::Outcome;

#[async_trait]
pub(super) trait Database: Send + Sync {
    async fn execute(&self, sql: &str) -> Outcome<()>;

    /// Prepares the server for the connector `name`, and returns the connector's class and connection settings.
    async fn admit(&self, name: &str, group: &Group) -> Outcome<Json>;

    /// Whether the connector `name` is receiving changes.
    async fn is_streaming(&self, name: &str) -> Outcome<bool>;

    /// The offset at the end of the log, if offsets are compared for this kind of server.
    async fn end_offset(&self) -> Outcome<Option<Json>>;

    /// Deletes the data, once the connectors are deleted.
    async fn discard(self: Box<Self>) -> Outcome<()>;

    /// Runs statements in one transaction, which is rolled back if one of them fails.
    async fn transaction(&self, statements: &[String]) -> Outcome<()> {
        self.execute("BEGIN").await?;
        for statement in statements {
            if let Err(error) = self.execute(statement).await {
                self.execute("ROLLBACK").await?;
                return Err(error);
            }
        }
        self.execute("COMMIT").await
    }
}
