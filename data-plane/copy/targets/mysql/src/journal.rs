//! Stores the pages of journals. They have a table of their own, because older releases read the whole state table.

use towpath_copy::sink::{Page, Pages};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::ActionError;

use crate::catalog;
use crate::errors::refusal;
use crate::link::requests::Owner;
use crate::link::{Link, number};
use crate::names::Names;
use crate::transaction::Transaction;
use crate::values::Sql;

const COLUMNS: &str = "(journal bigint unsigned NOT NULL, byte_offset bigint unsigned NOT NULL, \
    bytes mediumblob NOT NULL, PRIMARY KEY (journal, byte_offset)) ENGINE = InnoDB";

fn condition(Pages { journal, offsets }: &Pages) -> String {
    format!(
        "journal = {journal} AND byte_offset >= {} AND byte_offset < {}",
        offsets.start, offsets.end
    )
}

/// Creates the table if it is missing. A refusal is ignored, because the copy needs no journal until a table is held.
pub(super) async fn create_table(link: &mut Link) -> Result<(), DbError> {
    let table = link.names().journal_table();
    if catalog::entry(link, &table).await?.is_none() {
        refusal(link.run(&format!("CREATE TABLE {table} {COLUMNS}")).await)?;
    }
    Ok(())
}

/// Discards all journals, once the state that refers to them is gone.
pub(super) async fn drop_table(link: &mut Link) -> Result<(), DbError> {
    let sql = format!("DROP TABLE IF EXISTS {}", link.names().journal_table());
    refusal(link.run(&sql).await).map(drop)
}

pub(super) async fn append(
    link: &mut Link,
    transaction: &mut Transaction,
    pages: &[Page],
) -> Result<(), ActionError> {
    // Run a pending trim of all journals first, so that it does not delete the new pages.
    if transaction.trims_all_journals() {
        transaction.queue_trims(link).await?;
    }
    let table = link.names().journal_table();
    for page in pages {
        let mut sql = Sql(format!("REPLACE INTO {table} VALUES ({}, {}", page.journal, page.offset).into());
        sql.push(", _binary").string(&page.bytes).push(")");
        link.queue_text(Owner::Target, sql.0).await?;
    }
    Ok(())
}

pub(super) async fn read(
    link: &mut Link,
    transaction: &Transaction,
    pages: &Pages,
) -> Result<Vec<Page>, DbError> {
    let table = link.names().journal_table();
    let sql = format!(
        "SELECT byte_offset, bytes FROM {table} WHERE {}",
        condition(pages)
    );
    link.send(sql.as_bytes()).await?;

    let mut found = Vec::new();
    while let Some(mut row) = link.next_row().await? {
        found.push(Page {
            journal: pages.journal,
            offset: number(&row[0]).unwrap_or_default(),
            bytes: row[1].take().unwrap_or_default().into(),
        });
    }

    // End the query's snapshot, which would hide a job's later commits from the next transaction.
    if !transaction.is_open() {
        link.run("COMMIT").await?;
    }
    Ok(found)
}

/// Returns the statement that deletes `pages`, or all pages.
pub(super) fn trim_sql(names: &Names, pages: Option<&Pages>) -> String {
    let filter = pages.map_or_else(|| "TRUE".to_owned(), condition);
    format!("DELETE FROM {} WHERE {filter}", names.journal_table())
}
