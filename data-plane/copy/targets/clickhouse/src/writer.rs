//! Runs inserts concurrently, and keeps them apart from writes of the state.
//!
//! Invariant: the state is stored only while no insert is unsent or in flight, because that would fail their guards.

pub(crate) mod inserts;

use std::sync::Arc;

use tokio::task::JoinSet;
use towpath_connect::ConnectorError;
use towpath_copy::cells::Cells;
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::{Mark, Place};

use self::inserts::Insert;
use crate::client::{Client, Request};
use crate::errors::{ForTable, Result};
use crate::pace::Pace;
use crate::state::State;
use crate::storage::scales::DigitsById;

/// The most inserts in flight. The next insert is encoded meanwhile.
const MAX_INSERTS: usize = 4;
/// The size at which a load's insert is sent. Each insert becomes a part, which the server syncs and merges.
const MAX_LOAD_BYTES: usize = 8 << 20;
/// The most inserts of that size in flight, which bounds a load's memory.
const MAX_FULL_INSERTS: usize = 2;

pub(crate) struct Writer {
    pub(crate) client: Arc<Client>,
    /// Call [`Self::flush`] before any method of it that stores the state.
    pub(crate) state: State,
    /// The insert that collects a table's loaded rows, also across calls of [`Self::load`].
    unsent_load: Option<(Place, Request)>,
    inserts: JoinSet<Result<()>>,
}

impl Writer {
    pub(crate) fn new(state: State) -> Self {
        Self {
            client: Arc::clone(&state.client),
            state,
            unsent_load: None,
            inserts: JoinSet::new(),
        }
    }

    /// Adds rows to the table's unsent insert, and starts each insert that is full.
    pub(crate) async fn load(&mut self, place: &Place, loads: &[LoadRows], pace: &Pace) -> Result<()> {
        let storage = self.state.require_storage(place)?;
        if storage.key.is_empty() {
            self.mark([place]).await?;
        }
        if self.unsent_load.as_ref().is_some_and(|(other, _)| other != place) {
            self.start_load().await?;
        }

        for load in loads {
            let mut insert = match self.unsent_load.take() {
                Some((_, request)) => Insert::resume(place, &storage, request),
                None => Insert::new(&mut self.state, place, &storage),
            };
            let mut cells = Cells::new(&load.rows);
            for _ in 0..load.count {
                insert.push_row(&mut cells, &mut self.state)?;
            }

            let is_full = insert.row_bytes() >= MAX_LOAD_BYTES;
            self.unsent_load = Some((place.clone(), insert.suspend()));
            if is_full {
                pace.await_merges().await;
                self.await_inserts(MAX_FULL_INSERTS - 1).await?;
                self.start_load().await?;
            }
        }
        Ok(())
    }

    /// Starts an insert, unless it is empty. A later call, at the latest [`Self::flush`], returns its error.
    pub(crate) async fn start(&mut self, insert: Insert<'_>) -> Result<()> {
        let place = insert.place;
        let Some(request) = insert.finish(&mut self.state) else {
            return Ok(());
        };

        self.await_inserts(MAX_INSERTS - 1).await?;
        let client = Arc::clone(&self.client);
        let place = place.clone();
        self.inserts
            .spawn(async move { client.execute(request).await.for_table(&place) });
        // Yield, so that the request starts before this thread encodes the next one.
        tokio::task::yield_now().await;
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.start_load().await?;
        self.await_inserts(0).await
    }

    /// Waits for the inserts in flight and ignores their errors, because the replay will hit them again.
    pub(crate) async fn discard_inserts(&mut self) {
        self.unsent_load = None;
        while self.inserts.join_next().await.is_some() {}
    }

    /// Stores marks, so that these tables are reloaded unless the transaction commits.
    pub(crate) async fn mark(&mut self, places: impl IntoIterator<Item = &Place>) -> Result<()> {
        let marks = self.missing_marks(places);
        if marks.is_empty() {
            return Ok(());
        }

        self.flush().await?;
        self.state.mark(&marks).await
    }

    /// Marks keyless tables that are about to get rows whose numbers are among the next `count` versions.
    pub(crate) async fn mark_appends(&mut self, places: Vec<&Place>, count: u64) -> Result<()> {
        let marks = self.missing_marks(places);
        if marks.is_empty() {
            return Ok(());
        }

        self.flush().await?;
        self.state.mark_appends(&marks, count).await
    }

    /// Stores that a table's values need more digits.
    pub(crate) async fn widen(&mut self, place: &Place, needed: &DigitsById) -> Result<()> {
        self.flush().await?;
        self.state.widen(place.mark(), needed).await
    }

    fn missing_marks<'a>(&self, places: impl IntoIterator<Item = &'a Place>) -> Vec<Mark> {
        let marks = places.into_iter().map(Place::mark);
        marks.filter(|mark| self.state.needs_mark(*mark)).collect()
    }

    async fn start_load(&mut self) -> Result<()> {
        let Some((place, request)) = self.unsent_load.take() else {
            return Ok(());
        };
        let storage = self.state.require_storage(&place)?;
        self.start(Insert::resume(&place, &storage, request)).await
    }

    async fn await_inserts(&mut self, remaining: usize) -> Result<()> {
        while self.inserts.len() > remaining
            && let Some(joined) = self.inserts.join_next().await
        {
            joined.map_err(|cause| ConnectorError::bug("an insert did not finish").with_source(cause))??;
        }
        Ok(())
    }
}
