//! The names of the sink's objects, and the SQL that can be built from those names alone. This module does no I/O.

use std::fmt;

use towpath_copy::messages::Name;
use towpath_copy::sink::{Place, Role};
use towpath_sql_target::names::{PREFIX, joined, present};

use crate::sql::{self, literal, qualified, quoted};
use crate::tables::COLUMN_SUMMARY;

/// The schema with the sink's state and staging tables. It never changes, and is displayed as a quoted name.
#[derive(Debug)]
pub(super) struct OwnSchema {
    name: String,
    quoted: String,
}

impl fmt::Display for OwnSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.quoted)
    }
}

impl OwnSchema {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            quoted: quoted(name),
        }
    }

    /// Returns the unquoted name.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn name_of(&self, place: &Place) -> Name {
        match place.role {
            Role::Visible => present(&place.definition.name).clone(),
            Role::Staging => Name::new(&self.name, format!("staging_{}", place.number)),
        }
    }

    pub(super) fn table(&self, place: &Place) -> String {
        qualified(&self.name_of(place))
    }

    /// Returns an index's temporary name. The name is deterministic, unique to this table and sink, and needs no
    /// quotes.
    pub(super) fn alias(&self, place: &Place, name: &str) -> String {
        let [sink, name] = [self.quoted.as_str(), name].map(|text| crc32fast::hash(text.as_bytes()));
        format!("{PREFIX}{}_{sink:08x}{name:08x}", place.number)
    }

    /// Returns a query for the table's OID. The query finds nothing if the table was dropped, renamed or replaced.
    pub(super) fn registered_oid_query(&self, place: &Place) -> String {
        let name = self.name_of(place);
        format!(
            "SELECT c.oid FROM {}.relations r JOIN pg_class c ON c.oid = r.relation WHERE {} AND c.relname = {} \
             AND c.relnamespace = to_regnamespace({})",
            self,
            registration(&[place]),
            literal(&name.name),
            literal(&quoted(&name.schema))
        )
    }

    /// Returns SQL that records the tables as the sink's, with their current files and columns for later inspections.
    pub(super) fn register_sql(&self, places: &[&Place]) -> String {
        let rows = places.iter().map(|place| {
            format!(
                "({}, {}, {}::regclass, {})",
                place.number,
                place.role == Role::Staging,
                literal(&self.table(place)),
                sql::text_array(place.definition.columns.iter().map(|column| column.name.as_str()))
            )
        });
        format!(
            "{}; INSERT INTO {}.relations SELECT number, is_staging, id, id, (SELECT relfilenode FROM pg_class WHERE oid = id), \
             ARRAY(SELECT {COLUMN_SUMMARY} FROM pg_attribute WHERE attrelid = id AND attnum > 0 AND attname = ANY(names)) \
             FROM (VALUES {}) t(number, is_staging, id, names)",
            self.unregister_sql(places),
            self,
            joined(rows, ", ")
        )
    }

    pub(super) fn unregister_sql(&self, places: &[&Place]) -> String {
        format!("DELETE FROM {}.relations WHERE {}", self, registration(places))
    }

    pub(super) fn move_sql(&self, place: &Place, to: &Name) -> String {
        let from = self.name_of(place);
        let old = quoted(&from.schema);
        let new = quoted(&to.schema);
        let moving = self.alias(place, "");
        format!(
            "ALTER TABLE {} RENAME TO {moving}; ALTER TABLE {old}.{moving} SET SCHEMA {new}; \
             ALTER TABLE {new}.{moving} RENAME TO {};",
            qualified(&from),
            quoted(&to.name)
        )
    }

    pub(super) fn rename_index_sql(&self, place: &Place, from: &str, to: &str) -> String {
        format!(
            "ALTER INDEX {}.{} RENAME TO {};",
            quoted(&self.name_of(place).schema),
            quoted(from),
            quoted(to)
        )
    }
}

/// Returns the SQL condition that selects these tables in the state table `relations`.
pub(super) fn registration(places: &[&Place]) -> String {
    let [staging, visible] = [Role::Staging, Role::Visible].map(|role| {
        let places = places.iter().filter(|place| place.role == role);
        joined(places.map(|place| place.number.to_string()), ",")
    });
    format!(
        "(is_staging AND number = ANY('{{{staging}}}') OR NOT is_staging AND number = ANY('{{{visible}}}'))"
    )
}

#[cfg(test)]
mod tests {
    use towpath_copy::messages::Table;

    use super::*;

    fn place(role: Role) -> Place {
        let definition = Table {
            name: Some(Name::new("shop", "orders")),
            ..Table::default()
        };
        Place {
            number: 7,
            role,
            definition: definition.into(),
        }
    }

    #[test]
    fn only_staging_tables_are_in_the_sinks_schema() {
        let own = OwnSchema::new("sink");

        assert_eq!(own.name_of(&place(Role::Staging)), Name::new("sink", "staging_7"));
        assert_eq!(own.name_of(&place(Role::Visible)), Name::new("shop", "orders"));
    }

    #[test]
    fn an_alias_survives_publishing_and_differs_between_sinks() {
        let alias = |sink, role| OwnSchema::new(sink).alias(&place(role), "orders_pkey");

        assert_eq!(alias("one", Role::Staging), alias("one", Role::Visible));
        assert_ne!(alias("one", Role::Visible), alias("other", Role::Visible));
    }
}
