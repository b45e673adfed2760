//! Counts how often a table was renamed to each name. The count distinguishes the different tables that have had the
//! same name.

use std::collections::HashMap;

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_mysql_ddl::rename_targets;
use towpath_mysql_wire::{Connection, Settings, Start};

use crate::scan::{self, Logged};

/// The renames between a start position and the end of the binlog as of the last update.
#[derive(Debug, Default)]
pub struct Renames {
    /// The number of renames by new name, in lower case because the server may ignore case.
    counts: HashMap<String, u32>,
    /// Where the next update continues.
    next: Option<Start>,
}

fn key(id: &TableId) -> String {
    id.to_string().to_lowercase()
}

impl Renames {
    /// How often a table was renamed to this name.
    pub fn count(&self, id: &TableId) -> u32 {
        self.counts.get(&key(id)).copied().unwrap_or_default()
    }

    /// Reads the binlog to its end as `server_id`, and returns the names that tables were renamed to. The first call
    /// reads from `start`, and later calls continue where the previous one ended.
    ///
    /// # Errors
    /// If the binlog cannot be read. Nothing is counted then.
    pub async fn update(&mut self, server: &Settings, server_id: u32, start: &Start) -> Result<Vec<TableId>> {
        let start = self.next.as_ref().unwrap_or(start).clone();
        let mut targets = Vec::new();
        let connection = Connection::open(server).await?;
        let mut note = |logged: &Logged<'_>| targets.extend(rename_targets(logged.sql, logged.session));
        self.next = Some(scan::statements(connection, server_id, start, &mut note).await?);
        for id in &targets {
            *self.counts.entry(key(id)).or_default() += 1;
        }
        Ok(targets)
    }
}
