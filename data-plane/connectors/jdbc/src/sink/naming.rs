//! Maps records to table names, and checks that the target can keep the names apart.

use std::collections::HashMap;

use towpath_connector_kit::change_events::{self, SourceTable};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::{TableId, parse, parse_in_any_database};

use super::layout::Layout;
use super::settings::TableNames;
use super::store::Store;

const TOPIC: &str = "${topic}";

/// PostgreSQL silently cuts off an identifier after this many bytes.
const POSTGRES_NAME_BYTES: usize = 63;
const MYSQL_NAME_CHARS: usize = 64;
const POSTGRES_SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

/// The advice for a column that cannot be copied. Its events stay in the topic, and would fail the task again.
pub(crate) const COLUMN_ADVICE: &str = "rename or exclude the column in the source, move this connector's offset for \
     the topic past the events from before that fix, and backfill the table";

impl TableNames {
    /// Whether topics with different names always have different tables.
    pub(crate) fn has_table_per_topic(&self) -> bool {
        self.by_topic.is_empty() && self.format.contains(TOPIC)
    }

    /// Whether the table depends on the `source` of a change event.
    pub(crate) fn uses_source(&self) -> bool {
        self.by_topic.is_empty() && change_events::uses_source(&self.format)
    }

    /// Whether the tables keep their source's schemas, which may have to be created.
    pub(crate) fn uses_source_schema(&self) -> bool {
        self.uses_source() && self.format.contains("${source.schema}")
    }

    /// Returns the table for a topic. `source` is needed if [`Self::uses_source`].
    ///
    /// # Errors
    /// Explains why the table name is invalid, and how to fix it.
    pub(crate) fn table(
        &self,
        topic: &str,
        source: Option<SourceTable<'_>>,
        database: Database,
        current: Option<&str>,
    ) -> Result<TableId, String> {
        let normal = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
        let expand = |name: &str| {
            match source {
            Some(source) => source.expand(name).map_err(|placeholder| {
                format!(
                    "the events of topic \"{topic}\" have no value for `{placeholder}`; remove it from \
                     `table.name.format` (MySQL and MariaDB have only `${{source.db}}` and `${{source.table}}`)"
                )
            }),
            None => Ok(name.to_owned()),
        }
        };

        let name = match self.by_topic.get(topic) {
            Some(name) => name.clone(),
            None if !self.by_topic.is_empty() => {
                return Err(format!(
                    "topic \"{topic}\" has no table in `topics.to.tables.mapping`; add it there"
                ));
            }
            None if self.are_normalized => expand(&self.format.replace(TOPIC, topic))?
                .chars()
                .map(normal)
                .collect(),
            None if self.replaces_dots => self.format.replace(TOPIC, &topic.replace('.', "_")),
            None => self.format.replace(TOPIC, topic),
        };

        // Expand the placeholders after parsing, so that dots and quotes in a source's name are not interpreted.
        let parts = if self.is_debezium {
            parse_in_any_database(&name, database)?
        } else {
            parse(&name, database, current)?
        };
        let mut table = TableId {
            container: parts.container.as_deref().map(expand).transpose()?,
            name: expand(&parts.name)?,
        };

        if self.are_folded {
            table.name = table.name.to_lowercase();
            table.container = table.container.map(|container| container.to_lowercase());
        }
        Ok(table)
    }
}

fn check_length(kind: &str, name: &str, database: Database) -> Result<(), String> {
    let limit = match database {
        Database::Postgres if name.len() > POSTGRES_NAME_BYTES => format!("{POSTGRES_NAME_BYTES} bytes"),
        Database::MySql if name.chars().count() > MYSQL_NAME_CHARS => {
            format!("{MYSQL_NAME_CHARS} characters")
        }
        _ => return Ok(()),
    };
    Err(format!(
        "the name of {kind} \"{name}\" is longer than the {limit} that {database} allows"
    ))
}

/// Shortens the column names that PostgreSQL would truncate. A hash of the whole name keeps them distinct from each
/// other and from columns that the source has dropped. The hash is FNV-1a, and must not change between releases.
pub(crate) fn shorten_postgres_columns(layout: &mut Layout) {
    let fields = layout.fields.iter_mut();
    for field in fields.filter(|field| field.name.len() > POSTGRES_NAME_BYTES) {
        field.long_name = Some(field.name.clone());
        let name = &mut field.name;
        let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        let suffix = format!("_{hash:016x}");
        name.truncate(name.floor_char_boundary(POSTGRES_NAME_BYTES - suffix.len()));
        name.push_str(&suffix);
    }
}

/// # Errors
/// Fails if the table has a column with a long name as PostgreSQL truncates it, instead of the sink's shortened name.
/// That column would go stale, and the sink cannot write it, because it may belong to another source column with the
/// same prefix.
pub(crate) async fn check_cut_columns(
    store: &mut dyn Store,
    table: &TableId,
    layout: &Layout,
) -> Result<(), DbError> {
    if layout.fields.iter().all(|field| field.long_name.is_none()) {
        return Ok(());
    }
    let Some(facts) = store.describe(table).await? else {
        return Ok(());
    };

    for field in layout
        .fields
        .iter()
        .filter(|field| facts.column(&field.name).is_none())
    {
        let Some(long) = &field.long_name else {
            continue;
        };
        let cut = long.get(..long.floor_char_boundary(POSTGRES_NAME_BYTES));
        if let Some(column) = cut.and_then(|cut| facts.column(cut))
            && layout
                .fields
                .iter()
                .all(|other| facts.column(&other.name) != Some(column))
        {
            let [old, new] = [&column.name, &field.name].map(|name| Database::Postgres.quoted(name));
            return Err(DbError::Setting(format!(
                "column {old} of table \"{table}\" would not be written, because the sink shortens the name \"{long}\" \
                 to {new}; run `ALTER TABLE {} RENAME {old} TO {new}`, or choose another name if the column holds other \
                 data, and restart the task",
                table.quoted(Database::Postgres)
            )));
        }
    }
    Ok(())
}

/// # Errors
/// Fails if the database would reject or shorten the name.
pub(crate) fn check_table(table: &TableId, database: Database) -> Result<(), String> {
    check_length("schema", table.container.as_deref().unwrap_or_default(), database)
        .and_then(|()| check_length("table", &table.name, database))
        .map_err(|problem| format!("{problem}; rename it in the source, or change `table.name.format`"))
}

/// # Errors
/// Fails if the database would reject or shorten a column's name, or treat two names as the same.
pub(crate) fn check_columns(table: &TableId, layout: &Layout, database: Database) -> Result<(), String> {
    let mut folded = HashMap::new();
    let mut check = |name: &'_ String| {
        check_length("column", name, database)?;
        if database == Database::Postgres && POSTGRES_SYSTEM_COLUMNS.contains(&name.as_str()) {
            return Err(format!(
                "{database} reserves the name \"{name}\" for a system column"
            ));
        }
        match folded.insert(name.to_lowercase(), name.clone()) {
            Some(other) if database != Database::Postgres => Err(format!(
                "{database} takes the columns \"{other}\" and \"{name}\" for the same, because they differ only in case"
            )),
            _ => Ok(()),
        }
    };
    layout
        .fields
        .iter()
        .try_for_each(|field| check(&field.name))
        .map_err(|problem| format!("table \"{table}\" cannot be copied: {problem}; {COLUMN_ADVICE}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(format: &str) -> TableNames {
        TableNames {
            format: format.to_owned(),
            are_normalized: false,
            is_debezium: false,
            replaces_dots: false,
            by_topic: [].into(),
            are_folded: false,
        }
    }

    #[test]
    fn table_name_is_derived_from_the_topic() {
        for (format, topic, database, expected) in [
            ("${topic}", "orders-v1", Database::Postgres, Ok("orders-v1")),
            ("kafka_${topic}", "a", Database::MySql, Ok("kafka_a")),
            ("${topic}", "shop.orders", Database::Postgres, Ok("shop.orders")),
            (
                "${topic}",
                "db.shop.orders",
                Database::Postgres,
                Ok("shop.orders"),
            ),
            (
                "${topic}",
                "x.shop.orders",
                Database::Postgres,
                Err("too many parts"),
            ),
            ("${topic}", "a.b.c", Database::MySql, Err("too many parts")),
            ("${topic}", "a.b.c", Database::Sqlite, Ok("a.b.c")),
            ("${topic}", "a.", Database::MySql, Err("not a valid table name")),
        ] {
            let found = names(format).table(topic, None, database, Some("db"));
            match (found, expected) {
                (Ok(table), Ok(name)) => assert_eq!(table.to_string(), name, "{topic}"),
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, expected) => panic!("{topic}: {found:?}, not {expected:?}"),
            }
        }
    }

    #[test]
    fn quoted_table_name_is_not_split_at_dots() {
        for (format, database, container) in [
            ("\"${topic}\"", Database::Postgres, None),
            ("shop.\"${topic}\"", Database::Postgres, Some("shop")),
            ("`x.y`.`${topic}`", Database::MySql, Some("x.y")),
            ("\"${topic}\"", Database::Sqlite, None),
            ("main.`${topic}`", Database::Sqlite, Some("main")),
        ] {
            let table = names(format).table("a.b.c", None, database, None).unwrap();
            assert_eq!(
                (table.container.as_deref(), table.name.as_str()),
                (container, "a.b.c"),
                "{format}"
            );
        }
    }

    #[test]
    fn topics_to_tables_mapping_rejects_unmapped_topics() {
        let mut names = names("${topic}");
        names.by_topic = [("a".to_owned(), "Shop.T-1".to_owned())].into();
        names.are_normalized = true;
        names.are_folded = true;
        let table = names.table("a", None, Database::Postgres, None).unwrap();
        assert_eq!(table.to_string(), "shop.t-1", "a mapped name is not normalized");
        let error = names.table("b", None, Database::Postgres, None).unwrap_err();
        assert!(error.contains("topics.to.tables.mapping"), "{error}");
    }
}
