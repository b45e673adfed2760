//! Finds the tables that a verification cannot compare, because the server hides them from the user.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_cdc::naming::Naming;
use towpath_cdc::requests::Requests;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_connect::{OffsetMap, Result};

use crate::catalog::hidden::ANY_TABLE;
use crate::server::codes::{is_denied, is_table_missing};
use crate::server::database::Database;
use crate::server::sql::{lock_definition, quoted};

/// The tables that `visible` lacks, although they have a topic or the task withholds their changes.
pub(super) fn seen_by_task(
    naming: &Naming,
    visible: &[TableId],
    topics: &[String],
    offset: Option<&OffsetMap>,
) -> Vec<TableId> {
    let parse = |name: &str| {
        let (namespace, name) = name.split_once('.')?;
        Some(TableId {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    };

    let start = format!("{}.", naming.prefix);
    let written = topics
        .iter()
        .filter_map(|topic| parse(topic.strip_prefix(&start)?));
    // Skip names with another dot, which more likely belong to a derived topic, such as a DLQ, than to a table.
    let mut tables: Vec<_> = written.filter(|id| !id.name.contains('.')).collect();
    let known: BTreeSet<_> = visible.iter().map(|id| naming.topic(id)).collect();
    tables.retain(|id| !known.contains(&format!("{start}{id}")));

    let withheld = offset.map(Requests::withheld_in).unwrap_or_default();
    tables.extend(
        withheld
            .iter()
            .filter_map(|name| parse(name))
            .filter(|id| !visible.contains(id)),
    );
    tables
}

/// Returns each name that may be hidden, with the reason and the fix. The server checks the privilege before it looks
/// for a table, so a query reveals a missing privilege without any need to interpret grants and roles.
pub(super) async fn find(
    database: &mut Database,
    candidates: BTreeSet<TableId>,
) -> Result<Vec<(String, String)>> {
    let settings = &database.settings;
    let connection = &mut database.connection;
    let account = connection
        .query_value("SELECT CURRENT_USER()")
        .await?
        .unwrap_or_default();
    let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
    let [user, host] = [user, host].map(|part| part.replace('\'', "''"));

    let mut hidden = Vec::new();
    for id in candidates {
        let (is_captured, object) = match id.name.as_str() {
            ANY_TABLE => (
                settings.captures_database(&id.namespace),
                format!("{}.*", quote_identifier(&id.namespace)),
            ),
            _ => (
                settings.captures(&id) && !settings.common.signals.is_table(&id),
                quoted(&id),
            ),
        };
        if !is_captured {
            continue;
        }

        match connection.query(&lock_definition(&id)).await {
            Err(error) if is_denied(&error) => {
                let reason = format!(
                    "tables of {} that the user may not read are hidden, and are not compared; run `GRANT SELECT ON {object} \
                     TO '{user}'@'{host}';`, or list only the others in `table.include.list`",
                    id.namespace
                );
                hidden.push((id.to_string(), reason));
            }
            Err(error) if !is_table_missing(&error) => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(hidden)
}
