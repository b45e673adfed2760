//! Reads the rows of one table, for a load or a verification.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::sync::Arc;

use tokio::time::timeout;
use towpath_cdc::TableId;
use towpath_copy::connector::readers::{STALL_TIMEOUT, Stalled, unreadable};
use towpath_copy::messages::Problem;
use towpath_mysql_wire::{Connection, Error, Fetched};

use super::schema::Definition;
use crate::snapshot::lock::LOCK_WAIT_TIMEOUT;
use crate::snapshot::tables::lock_definition;

pub(super) enum Scan {
    Query(Arc<Definition>),
    /// A temporary file, in which each row follows its length.
    Spilled {
        file: BufReader<File>,
        remaining: u64,
    },
}

impl Scan {
    /// A table without transactions is read to its end at once, because the query blocks its writers.
    pub(super) async fn start(
        connection: &mut Connection,
        definition: &Arc<Definition>,
    ) -> Result<Self, Problem> {
        connection
            .start_query(&definition.select())
            .await
            .map_err(unreadable)?;
        let mut query = Self::Query(Arc::clone(definition));
        if definition.is_transactional {
            return Ok(query);
        }
        let mut file = BufWriter::new(tempfile::tempfile().map_err(spill_problem)?);
        let (mut row, mut remaining) = (Vec::new(), 0);
        while query.next(connection, &mut row).await? {
            file.write_all(&row.len().to_ne_bytes())
                .and_then(|()| file.write_all(&row))
                .map_err(spill_problem)?;
            remaining += 1;
        }
        // Seeking also flushes the buffer.
        file.rewind().map_err(spill_problem)?;
        Ok(Self::Spilled {
            file: BufReader::new(file.into_parts().0),
            remaining,
        })
    }

    /// Replaces `row` with the next row's cells, or returns false at the end.
    pub(super) async fn next(
        &mut self,
        connection: &mut Connection,
        row: &mut Vec<u8>,
    ) -> Result<bool, Problem> {
        row.clear();
        match self {
            Self::Query(definition) => loop {
                match connection.try_next_row().map_err(unreadable)? {
                    Fetched::Row(text) => return definition.encode(&text, row).map(|()| true),
                    Fetched::Pending => {
                        let filled = timeout(STALL_TIMEOUT, connection.fill()).await;
                        filled.map_err(|_| unreadable(Stalled))?.map_err(unreadable)?;
                    }
                    Fetched::End => return Ok(false),
                }
            },
            Self::Spilled { remaining: 0, .. } => Ok(false),
            Self::Spilled { file, remaining } => {
                let mut length = [0; size_of::<usize>()];
                file.read_exact(&mut length).map_err(spill_problem)?;
                row.resize(usize::from_ne_bytes(length), 0);
                file.read_exact(row).map_err(spill_problem)?;
                *remaining -= 1;
                Ok(true)
            }
        }
    }
}

/// Whether a session has waited a second for an exclusive lock on the table. All later users of the table queue behind it,
/// and so does this probe, which unlike the process list needs no privilege.
pub(super) async fn is_awaited(connection: &mut Connection, table: &TableId) -> Result<bool, Error> {
    match connection.query(&lock_definition(table)).await {
        Ok(_) => Ok(false),
        Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => Ok(true),
        Err(error) => Err(error),
    }
}

pub(super) fn spill_problem(error: io::Error) -> Problem {
    Problem::new(
        format!(
            "its rows cannot be kept in {}: {error}",
            std::env::temp_dir().display()
        ),
        "set the source worker's `TMPDIR` to a writable directory with more free space",
    )
}
