//! Reads the rows of one table, for a load or a verification.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::sync::Arc;

use tokio::time::timeout;
use towpath_copy::connector::readers::{STALL_TIMEOUT, Stalled, unreadable};
use towpath_copy::messages::Problem;
use towpath_mysql_wire::{Connection, Fetched};

use super::schema::Definition;

pub(super) enum Scan {
    Query(Arc<Definition>),
    /// A temporary file, in which each row follows its length.
    Spilled {
        file: BufReader<File>,
        remaining: u64,
    },
}

impl Scan {
    /// Starts a scan. A table without transactions is read to its end at once, because the query blocks its writers.
    pub(super) async fn start(
        connection: &mut Connection,
        definition: &Arc<Definition>,
    ) -> Result<Self, Problem> {
        let clause = definition
            .condition()
            .map(|condition| format!("WHERE {condition}"));
        let mut query = Self::select(connection, definition, &clause.unwrap_or_default()).await?;
        if definition.is_transactional {
            return Ok(query);
        }

        let mut file = BufWriter::new(tempfile::tempfile().map_err(spill_problem)?);
        let mut row = Vec::new();
        let mut remaining = 0;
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

    /// Starts a query in which `clauses` follow the table's name.
    pub(super) async fn select(
        connection: &mut Connection,
        definition: &Arc<Definition>,
        clauses: &str,
    ) -> Result<Self, Problem> {
        let sql = format!("{} {clauses}", definition.select());
        connection.start_query(sql.trim_end()).await.map_err(unreadable)?;
        Ok(Self::Query(Arc::clone(definition)))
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

pub(super) fn spill_problem(error: io::Error) -> Problem {
    Problem::new(
        format!(
            "its rows cannot be kept in {}: {error}",
            std::env::temp_dir().display()
        ),
        "where Towpath runs the source, set `TMPDIR` to a writable directory with more free space",
    )
}
