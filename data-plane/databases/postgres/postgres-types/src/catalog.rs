//! Describes tables from the system catalogs and from Relation messages.

use towpath_cdc::hidden::{HiddenColumns, Names};
use towpath_cdc::{Table, TableId};
use towpath_connect::ConnectorError;
use towpath_postgres_wire::{Connection, Relation};

use crate::column::{self, Origin};
use crate::queries::{self, Attribute};
use crate::types::TypeCache;
use crate::{Converter, KeyChoice, KeyFlaw, ListedTable, TypeOptions};

/// A table with one converter for each of its columns.
#[derive(Clone, Debug)]
pub struct Described {
    pub table: Table,
    pub converters: Vec<Converter>,
    pub key_flaw: Option<KeyFlaw>,
    /// For a relation, the table's current columns that the message lacks.
    pub omitted: Vec<OmittedColumn>,
    /// Whether the table has a generated column now, even one that a relation's message lacks.
    pub has_generated_column: bool,
}

/// A column that is not published, or that was added or renamed after a change was logged.
#[derive(Clone, Debug)]
pub struct OmittedColumn {
    pub name: String,
    pub is_key: bool,
}

/// Describes the tables of one database, and caches its types.
#[derive(Debug)]
pub struct Catalog {
    options: TypeOptions,
    types: TypeCache,
    key_choice: KeyChoice,
    hidden: HiddenColumns,
}

impl Catalog {
    pub fn new(options: TypeOptions) -> Self {
        Self {
            options,
            types: TypeCache::default(),
            key_choice: KeyChoice::FirstIndex,
            hidden: HiddenColumns::default(),
        }
    }

    #[must_use]
    pub fn with_key_choice(self, key_choice: KeyChoice) -> Self {
        Self { key_choice, ..self }
    }

    /// Makes the catalog report the name of every column that it describes to `hidden`.
    #[must_use]
    pub fn with_hidden_columns(self, hidden: HiddenColumns) -> Self {
        Self { hidden, ..self }
    }

    /// Loads the types that are in use, before they can be dropped. A stream can describe a change only after its
    /// commit, and the same transaction may have dropped the column's type. The usual way to remove an enum's label
    /// does that.
    ///
    /// # Errors
    /// If a query fails.
    pub async fn preload_types(&mut self, connection: &mut Connection) -> Result<(), ConnectorError> {
        Ok(self.types.preload(connection, self.options.is_since_3(6)).await?)
    }

    /// Records the content of a Type message, which is all that is known of a type that was dropped earlier.
    pub fn announce_type(&mut self, oid: u32, schema: &str, name: &str) {
        self.types.announce(oid, schema, name);
    }

    /// Describes tables as Debezium's snapshot does, in the given order. Omits tables that no longer exist.
    ///
    /// # Errors
    /// If a query fails.
    pub async fn describe_tables(
        &mut self,
        connection: &mut Connection,
        tables: &[ListedTable],
    ) -> Result<Vec<Described>, ConnectorError> {
        let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
        let attributes = queries::attributes(connection, &oids, self.key_choice).await?;
        self.load_types(connection, attributes.values().flatten().collect())
            .await?;
        let mut described = Vec::with_capacity(tables.len());
        for table in tables {
            if let Some(attributes) = attributes.get(&table.oid) {
                self.observe(&table.id, attributes);
                described.push(self.describe(table.id.clone(), attributes, Origin::Snapshot)?);
            }
        }
        Ok(described)
    }

    /// Describes a relation as Debezium's stream does: names and types come from the message, while nullability,
    /// defaults and the key come from the current catalog. Reloads the labels of the relation's enums.
    ///
    /// # Errors
    /// If a query fails.
    pub async fn describe_relation(
        &mut self,
        connection: &mut Connection,
        relation: &Relation,
    ) -> Result<Described, ConnectorError> {
        let current = queries::attributes_of_relation(connection, relation, self.key_choice).await?;
        let attributes = merge(relation, &current);
        self.load_types(connection, attributes.iter().collect()).await?;

        let id = TableId {
            namespace: relation.schema.clone(),
            name: relation.name.clone(),
        };
        self.observe(&id, &current);
        // The stream can be behind the catalog, and show a name that the column had in between.
        let [now, then] = [&current, &attributes]
            .map(|columns| Vec::from_iter(columns.iter().map(|column| column.name.as_str())));
        self.hidden.follow(
            Names {
                table: &id,
                columns: &now,
            },
            Names {
                table: &id,
                columns: &then,
            },
        );

        self.suspect_dropped(
            relation.oid,
            Names {
                table: &id,
                columns: &then,
            },
            &attributes,
            &current,
        );

        let has_generated_column = current.iter().any(|column| column.is_generated);
        let omitted = current
            .into_iter()
            .filter(|column| attributes.iter().all(|sent| sent.name != column.name))
            .map(|column| OmittedColumn {
                is_key: column.key_position.is_some(),
                name: column.name,
            });
        Ok(Described {
            omitted: omitted.collect(),
            has_generated_column,
            ..self.describe(id, &attributes, Origin::Stream)?
        })
    }

    /// Reports the current names of a table's columns to the hidden columns.
    ///
    /// # Errors
    /// If a query fails.
    pub async fn observe_table(
        &self,
        connection: &mut Connection,
        oid: u32,
        table: &TableId,
    ) -> Result<(), ConnectorError> {
        if self.hidden.has_rules() {
            let attributes = queries::attributes(connection, &[oid], self.key_choice).await?;
            attributes
                .values()
                .for_each(|columns| self.observe(table, columns));
        }
        Ok(())
    }

    /// Handles the `logged` columns that the table no longer has. Columns keep their order, so the number of such a column
    /// lies between those of its neighbors.
    fn suspect_dropped(&self, oid: u32, names: Names<'_>, logged: &[Attribute], current: &[Attribute]) {
        let number = |column: &Attribute| (column.id.0 == oid).then_some(column.id.1);
        let prefix = format!("{oid}.");

        for (index, column) in logged.iter().enumerate().filter(|(_, column)| column.id.0 == 0) {
            let after = logged[..index].iter().rev().find_map(number).unwrap_or(0);
            let before = logged[index..].iter().find_map(number).unwrap_or(i16::MAX);
            let is_dropped = |candidate: i16| current.iter().all(|column| column.id != (oid, candidate));
            self.hidden.suspect(names, &column.name, |id| {
                let candidate = id.strip_prefix(&prefix).and_then(|text| text.parse().ok());
                candidate
                    .is_some_and(|candidate| after < candidate && candidate < before && is_dropped(candidate))
            });
        }
    }

    fn observe(&self, table: &TableId, columns: &[Attribute]) {
        for Attribute {
            id: (oid, number),
            name,
            ..
        } in columns
        {
            self.hidden.observe(|| format!("{oid}.{number}"), table, name);
        }
    }

    async fn load_types(
        &mut self,
        connection: &mut Connection,
        columns: Vec<&Attribute>,
    ) -> Result<(), ConnectorError> {
        let types = columns.iter().map(|column| column.type_oid).collect();
        self.types
            .load(connection, types, self.options.is_since_3(6))
            .await?;
        if self.options.modes.keeps_lossy_as_text {
            self.types.load_spellings(connection, &columns).await?;
        }
        Ok(())
    }

    fn describe(
        &self,
        id: TableId,
        attributes: &[Attribute],
        origin: Origin,
    ) -> Result<Described, ConnectorError> {
        let mut columns = Vec::new();
        let mut converters = Vec::new();
        let mut key = Vec::new();
        for (index, attribute) in attributes.iter().enumerate() {
            let pg_type = self.types.resolve(attribute.type_oid);
            let declared = self.types.declared(&pg_type, attribute.modifier);
            let (column, converter) = column::describe(attribute, &pg_type, declared, origin, &self.options)?;
            columns.push(column);
            converters.push(converter);
            if attribute.key_position.is_some() {
                let is_before = |&other: &usize| attributes[other].key_position < attribute.key_position;
                key.insert(key.partition_point(is_before), index);
            }
        }

        Ok(Described {
            table: Table { id, columns, key },
            converters,
            key_flaw: attributes.iter().find_map(|attribute| attribute.key_flaw),
            omitted: Vec::new(),
            has_generated_column: attributes.iter().any(|attribute| attribute.is_generated),
        })
    }
}

/// Completes the columns of a message with what the catalog says about the columns of the same names.
fn merge(relation: &Relation, current: &[Attribute]) -> Vec<Attribute> {
    let is_in_message = |name: &str| relation.columns.iter().any(|column| column.name == name);
    let is_key_lost = current.is_empty()
        || current
            .iter()
            .any(|column| column.key_position.is_some() && !is_in_message(&column.name));
    // Use the replica identity as the key if the key or the table has changed, because it shows the key at the time of
    // the change. The default identity is the primary key. A FULL identity consists of all columns, and so does not
    // reveal the key.
    let is_in_key = |name: &str| {
        current
            .iter()
            .any(|column| column.name == name && column.key_position.is_some())
    };
    let is_key_replaced = relation.replica_identity == b'd'
        && relation.columns.iter().any(|column| column.is_identity)
        && relation
            .columns
            .iter()
            .any(|column| column.is_identity != is_in_key(&column.name));
    let uses_identity = is_key_replaced || is_key_lost && matches!(relation.replica_identity, b'd' | b'i');

    let most_dimensions = current.first().map_or(0, |column| column.most_dimensions);
    let mut merged = Vec::with_capacity(relation.columns.len());
    for (position, column) in (0..).zip(&relation.columns) {
        let known = current.iter().find(|known| known.name == column.name);
        merged.push(Attribute {
            id: known.map(|known| known.id).unwrap_or_default(),
            name: column.name.clone(),
            type_oid: column.type_oid,
            modifier: column.type_modifier,
            // The message has no dimensions. For a column that has since been renamed or dropped, assume the most that
            // any column declares.
            dimensions: known.map_or(most_dimensions, |known| known.dimensions),
            most_dimensions,
            is_required: known.map_or(uses_identity && column.is_identity, |known| known.is_required),
            is_generated: known.is_some_and(|known| known.is_generated),
            default: known.and_then(|known| known.default.clone()),
            key_position: if uses_identity {
                column.is_identity.then_some(position)
            } else {
                known.and_then(|known| known.key_position)
            },
            key_flaw: known.and_then(|known| known.key_flaw).filter(|_| !uses_identity),
        });
    }
    merged
}
