//! Gives columns their source's types again between batches, once their backfill has ended.

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_sql_client::error::Remedy;

use super::Started;
use crate::sink::plan::Precondition;

impl Started {
    /// Restores the column types that are due. A failure is only logged, because the columns store their values in
    /// either type.
    pub(super) async fn restore_types(&mut self) {
        while let Some((table, record, retyping)) = self.plans.types.restorations.next_due()
            && let Some(mut store) = self.store.take()
        {
            let began = Instant::now();
            let change = Precondition::NewTypes(retyping);
            let followed = Box::pin(self.follow(store.as_mut(), &record, &table, &change)).await;
            let was_interrupted = followed
                .as_ref()
                .is_err_and(|error| error.remedy() != Remedy::Fail);
            let restorations = &mut self.plans.types.restorations;
            restorations.mark_attempted(&table, began.elapsed(), was_interrupted);

            match followed {
                Ok(_) => self.store = Some(store),
                Err(error) => {
                    tracing::warn!(%table, error = %Chain(&error), "columns did not return to their source's types");
                    // Keep the connection for the retry, because only a batch opens a new one.
                    if error.remedy() == Remedy::Retry && store.run("ROLLBACK").await.is_ok() {
                        self.store = Some(store);
                    } else {
                        // Closing the connection ends a transaction or lock that the error has left open.
                        store.close().await;
                    }
                }
            }
        }
    }
}
