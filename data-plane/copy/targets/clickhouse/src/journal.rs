//! Stores the pages of journals in the table `_journal`. The highest version at an offset is the valid one, so a stale
//! task can neither replace nor delete a newer task's page.

use bytes::Buf;
use towpath_copy::sink::{Page, Pages};

use crate::client::{Client, Request};
use crate::errors::RequestError;
use crate::rows::Rows;
use crate::state::State;
use crate::storage::DURABILITY;
use crate::values::{Scalar, encode_string};

const TABLE: &str = "_journal";

/// A deletion of pages, which waits for the commit. If a crash prevents it, the sink later trims all journals.
pub(crate) struct Trim {
    condition: String,
    /// Pages with a higher version were appended later, and stay.
    version: u64,
}

impl Trim {
    pub(crate) fn new(pages: Option<&Pages>, state: &mut State) -> Self {
        Self {
            condition: pages.map_or_else(|| "true".to_owned(), condition),
            version: state.next_version(),
        }
    }

    pub(crate) async fn apply(&self, client: &Client, state: &State) -> Result<(), RequestError> {
        let Self { condition, version } = self;
        let table = client.table(TABLE);
        let statement = format!(
            "INSERT INTO {table} SELECT 1, journal, start, '', {version} FROM {table} FINAL WHERE {condition} AND {}",
            state.guard()
        );
        client.execute(statement).await
    }
}

pub(crate) async fn create(client: &Client) -> Result<(), RequestError> {
    // Only a merge frees the space of trimmed pages, so one is forced once the table is idle.
    let statement = format!(
        "CREATE TABLE IF NOT EXISTS {} (deleted UInt8, journal UInt64, start UInt64, bytes String, version UInt64) \
         ENGINE ReplacingMergeTree(version, deleted) ORDER BY (journal, start) SETTINGS {DURABILITY}, \
         min_age_to_force_merge_seconds = 600, min_age_to_force_merge_on_partition_only = 1",
        client.table(TABLE)
    );
    client.execute(statement).await
}

pub(crate) async fn append(client: &Client, state: &mut State, pages: &[Page]) -> Result<(), RequestError> {
    let mut request = Request::with_rows(&format!(
        "INSERT INTO {} SELECT *, {} FROM input('deleted UInt8, journal UInt64, start UInt64, bytes String') WHERE {}",
        client.table(TABLE),
        state.next_version(),
        state.guard()
    ));
    for page in pages {
        request.body.push(0);
        request.body.extend(page.journal.to_le_bytes());
        request.body.extend(page.offset.to_le_bytes());
        encode_string(&page.bytes, &mut request.body);
    }
    client.execute(request).await
}

pub(crate) async fn read(client: &Client, pages: &Pages) -> Result<Vec<Page>, RequestError> {
    let content = Scalar::Binary.required();
    let columns = [
        ("start".to_owned(), Scalar::UInt64.required()),
        ("bytes".to_owned(), content),
    ];
    let source = format!("{} FINAL WHERE {}", client.table(TABLE), condition(pages));
    let mut rows = Rows::select(client, &columns, &source).await?;
    let mut found = Vec::new();
    while let Some(mut row) = rows.next().await? {
        let offset = row.get_u64_le();
        let bytes = content
            .split(&mut &*row)
            .flatten()
            .ok_or_else(RequestError::malformed)?;
        found.push(Page {
            journal: pages.journal,
            offset,
            bytes: row.slice_ref(bytes),
        });
    }
    Ok(found)
}

fn condition(Pages { journal, offsets }: &Pages) -> String {
    format!(
        "journal = {journal} AND start >= {} AND start < {}",
        offsets.start, offsets.end
    )
}
