//! Supplies the generated columns that MariaDB omits from updates and deletes, in Debezium's format.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Rows, RowsKind};

use super::lookups;
use crate::debezium::captured::{Captured, is_large};
use crate::debezium::offset::losses::Loss;
use crate::debezium::records::Records;
use crate::server::database::Database;
use crate::server::reselect::{Commit, KeyColumn, Lookup, ReselectError, Reselected, Reselector};
use crate::settings::Settings;

pub(super) struct Generated {
    settings: Arc<Settings>,
    reselector: Option<Reselector>,
    /// The schema history does not say which columns are generated, so the server is asked once for each definition.
    /// A column that the server no longer has is `None`.
    is_generated: HashMap<TableId, (Arc<Captured>, Vec<Option<bool>>)>,
}

impl Generated {
    pub(super) fn new(settings: &Arc<Settings>) -> Self {
        Self {
            settings: Arc::clone(settings),
            reselector: None,
            is_generated: HashMap::new(),
        }
    }

    /// Returns the values that an event lacks. The inner error says why its rows cannot be converted.
    pub(super) async fn supply(
        &mut self,
        table: &Arc<Captured>,
        rows: &Rows,
        commit: Commit<'_>,
        records: &mut Records,
    ) -> Result<Result<Reselected, String>> {
        let columns = self.omitted_columns(table, rows).await?;
        if let Some(&index) = columns.iter().find(|index| table.layout.is_key_column(**index)) {
            return Ok(Err(format!(
                "{}, so the record's key is unknown; name other columns in `message.key.columns`, and the task \
                 continues with this change",
                omission(table, index)
            )));
        }
        if columns.is_empty() || rows.kind() != RowsKind::Update {
            return Ok(Ok(Reselected::nulls(columns)));
        }

        let lookup = lookup(table, &columns);
        let error = match self.reselector().await?.select(&lookup, rows, commit).await? {
            Ok(reselected) => return Ok(Ok(reselected)),
            Err(error) => error,
        };

        let problem = format!(
            "{}, and it cannot be read from the table: {error}",
            omission(table, columns[0])
        );
        match error {
            ReselectError::NoKey => Ok(Err(format!(
                "{problem}; name the columns of a unique index in `message.key.columns`, or else add the generated \
                 columns to `column.exclude.list`. The task then continues with this change"
            ))),
            ReselectError::Uncommitted | ReselectError::Locked => Err(ConnectorError::retriable(format!(
                "{problem}; the task continues when that transaction or lock has ended"
            ))),
            ReselectError::Rejected(_) => Err(ConnectorError::external(format!(
                "{problem}; make sure that the user may `SELECT` from the table, and restart the task"
            ))),
            ReselectError::Redefined => {
                match &table.state_name {
                    Some(name) => records.common.requests.backfill(name, &problem),
                    None => records
                        .losses
                        .report(Loss::Generated, [table.table.id.to_string()]),
                }
                Ok(Ok(Reselected::nulls(columns)))
            }
        }
    }

    /// The generated columns that records show, and that no image of the event has.
    async fn omitted_columns(&mut self, table: &Arc<Captured>, rows: &Rows) -> Result<Vec<usize>> {
        let used = table.layout.used_columns();
        let mut columns: Vec<_> = (0..used.len())
            .filter(|&index| used[index] && rows.omits(index))
            .collect();
        if columns.is_empty() {
            return Ok(columns);
        }

        let id = &table.table.id;
        if !self
            .is_generated
            .get(id)
            .is_some_and(|(known, _)| Arc::ptr_eq(known, table))
        {
            let connection = &mut self.reselector().await?.database.connection;
            let flags = lookups::generated_columns(connection, &table.table).await?;
            self.is_generated.insert(id.clone(), (Arc::clone(table), flags));
        }

        // Take a vanished column for a generated one, unless `binlog_row_image=NOBLOB` explains its absence.
        let (_, flags) = &self.is_generated[id];
        columns.retain(|&index| flags[index].unwrap_or_else(|| !is_large(rows.table().columns[index])));
        Ok(columns)
    }

    async fn reselector(&mut self) -> Result<&mut Reselector> {
        Reselector::reuse_or_open(&mut self.reselector, Database::open(&self.settings)).await
    }

    pub(super) async fn close(self) {
        if let Some(reselector) = self.reselector {
            reselector.close().await;
        }
    }
}

/// Finds rows by the table's own key, or else by that of its records.
fn lookup<'a>(table: &'a Captured, columns: &[usize]) -> Lookup<'a> {
    let name = |index: usize| table.table.columns[index].name.as_str();
    let select = |&index: &usize| {
        (
            index,
            table.converters[index].select(&quote_identifier(name(index))),
        )
    };
    let key_column = |&index: &usize| KeyColumn {
        index,
        name: name(index),
        codec: table.converters[index].codec(),
    };
    let key = match &table.table.key[..] {
        [] => table.layout.key_columns(),
        key => key,
    };

    Lookup {
        table: &table.table.id,
        columns: columns.iter().map(select).collect(),
        key: key.iter().map(key_column).collect(),
    }
}

fn omission(table: &Captured, index: usize) -> String {
    format!(
        "MariaDB has omitted the generated column {}.{} from the binlog",
        table.table.id, table.table.columns[index].name
    )
}
