//! The JSON of a history record. The fields are in Debezium's order.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use towpath_cdc::TableId;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, OffsetMap, Result};
use towpath_mysql_ddl::{Catalog, ColumnDef, Known, TableDef, UniqueIndex};

/// The first statement of every snapshot starts with this text.
pub(crate) const SNAPSHOT_START: &str = "SET character_set_server=";

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) source: OffsetMap,
    pub(crate) position: OffsetMap,
    #[serde(rename = "ts_ms", skip_deserializing)]
    pub(crate) time_ms: i64,
    pub(crate) database_name: Option<String>,
    pub(crate) ddl: Option<String>,
    pub(crate) table_changes: Option<Vec<TableChange>>,
    /// The state of each affected table after the statement, if `table_changes` cannot express it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) towpath_tables: Vec<TableChange>,
    /// A database and its character set after the statement. The database may have inherited the character set from the
    /// session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) towpath_charset: Option<(String, String)>,
    /// In the first record of a snapshot, the number of records that follow. It reveals an interrupted write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) towpath_following: Option<usize>,
    /// In the first record of a snapshot, the connector that took it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) towpath_connector: Option<String>,
}

impl Record {
    pub(crate) fn to_bytes(&self) -> Result<Bytes> {
        let json = serde_json::to_vec(self);
        json.map(Bytes::from)
            .map_err(|error| ConnectorError::bug("cannot encode a schema history record").with_source(error))
    }

    /// All changes of tables, in the order in which they apply.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &TableChange> {
        self.table_changes.iter().flatten().chain(&self.towpath_tables)
    }

    pub(crate) fn ddl(&self) -> &str {
        self.ddl.as_deref().unwrap_or_default()
    }

    pub(crate) fn database(&self) -> &str {
        self.database_name.as_deref().unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Kind {
    Create,
    Alter,
    Drop,
    /// The table's definition is unknown. Used only in `towpathTables`.
    Unknown,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TableChange {
    #[serde(rename = "type")]
    kind: Kind,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    table: Option<Table>,
    /// The reason why the table's definition is unknown. Before 3.7.1, Debezium wrote the table's comment here.
    #[serde(skip_serializing_if = "Option::is_none")]
    comment: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Table {
    default_charset_name: Option<String>,
    comment: Option<String>,
    primary_key_column_names: Vec<String>,
    columns: Vec<Column>,
    #[serde(skip_deserializing)]
    attributes: [u8; 0],
    /// The name and the columns of each of [`TableDef::unique_indexes`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    towpath_unique_indexes: Vec<(String, Vec<String>)>,
    /// Set for a visible first column that would otherwise be taken for a generated invisible primary key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    towpath_visible_key: bool,
}

/// A stored column definition. The type can be missing, because Debezium also stores the columns of views.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Column {
    name: String,
    jdbc_type: i32,
    type_name: Option<String>,
    type_expression: Option<String>,
    charset_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scale: Option<i32>,
    position: i32,
    optional: bool,
    auto_incremented: bool,
    generated: bool,
    comment: Option<String>,
    has_default_value: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    default_value_expression: Option<String>,
    enum_values: Option<Vec<String>>,
}

impl TableChange {
    pub(crate) fn new(
        kind: Kind,
        id: &TableId,
        table: Option<&TableDef>,
        previous: Option<&TableId>,
    ) -> Self {
        Self {
            kind,
            id: quoted(id),
            previous_id: previous.map(quoted),
            table: table.map(Table::from_definition),
            comment: None,
        }
    }

    /// The change that gives a table the state that it has in the catalog.
    pub(crate) fn from_catalog(catalog: &Catalog, id: &TableId) -> Self {
        match catalog.get(id) {
            Some(Known::Table(table)) => Self::new(Kind::Create, &table.id, Some(table), None),
            Some(Known::Unknown(reason)) => Self {
                comment: Some(Arc::as_ref(reason).to_owned()),
                ..Self::new(Kind::Unknown, id, None, None)
            },
            None => Self::new(Kind::Drop, id, None, None),
        }
    }

    pub(crate) fn id(&self) -> TableId {
        parse_id(&self.id)
    }

    /// Whether the stored table starts with `my_row_id`, and does not mark it as visible.
    pub(crate) fn may_have_invisible_key(&self) -> bool {
        self.table.as_ref().is_some_and(|table| {
            let first = table.columns.first();
            !table.towpath_visible_key
                && first.is_some_and(|column| column.name.eq_ignore_ascii_case("my_row_id"))
        })
    }

    pub(crate) fn apply(&self, catalog: &mut Catalog) {
        if let Some(previous) = &self.previous_id {
            catalog.remove(&parse_id(previous));
        }
        let id = self.id();
        match (self.kind, &self.table) {
            (Kind::Drop, _) => catalog.remove(&id),
            (Kind::Unknown, _) => catalog.lose(id, self.comment.as_deref().unwrap_or_default()),
            (_, None) => catalog.lose(id, "its record in the schema history has no definition"),
            (_, Some(table)) => catalog.insert(table.to_definition(id, self.comment.as_ref())),
        }
    }
}

impl Table {
    fn to_definition(&self, id: TableId, outer_comment: Option<&String>) -> TableDef {
        let indexes = self.towpath_unique_indexes.iter().cloned();
        let mut table = TableDef {
            id,
            charset: self.default_charset_name.clone(),
            columns: self.columns.iter().map(Column::to_definition).collect(),
            primary_key: self.primary_key_column_names.clone(),
            comment: self.comment.as_ref().or(outer_comment).cloned(),
            unique_indexes: indexes
                .map(|(name, columns)| UniqueIndex { name, columns })
                .collect(),
            has_invisible_key: false,
        };
        table.has_invisible_key = table.starts_with_row_id() && !self.towpath_visible_key;
        table
    }

    fn from_definition(table: &TableDef) -> Self {
        let column = |(column, position): (&ColumnDef, i32)| Column {
            name: column.name.clone(),
            jdbc_type: column.jdbc_type,
            type_name: Some(column.type_name.clone()),
            type_expression: Some(column.type_expression.clone()),
            charset_name: column.charset.clone(),
            length: column.length,
            scale: column.scale,
            position,
            optional: column.is_optional,
            auto_incremented: column.is_auto_incremented,
            generated: column.is_generated,
            comment: column.comment.clone(),
            has_default_value: column.has_default,
            default_value_expression: column.default_expression.clone(),
            enum_values: Some(column.enum_values.clone()),
        };
        let index = |index: &UniqueIndex| (index.name.clone(), index.columns.clone());

        Self {
            default_charset_name: table.charset.clone(),
            comment: table.comment.clone(),
            primary_key_column_names: table.primary_key.clone(),
            columns: table.columns.iter().zip(1..).map(column).collect(),
            attributes: [],
            towpath_unique_indexes: table.unique_indexes.iter().map(index).collect(),
            towpath_visible_key: table.starts_with_row_id() && !table.has_invisible_key,
        }
    }
}

impl Column {
    fn to_definition(&self) -> ColumnDef {
        ColumnDef {
            name: self.name.clone(),
            jdbc_type: self.jdbc_type,
            type_name: self.type_name.clone().unwrap_or_default(),
            type_expression: self.type_expression.clone().unwrap_or_default(),
            charset: self.charset_name.clone(),
            length: self.length,
            scale: self.scale,
            is_optional: self.optional,
            is_auto_incremented: self.auto_incremented,
            is_generated: self.generated,
            comment: self.comment.clone(),
            has_default: self.has_default_value || self.default_value_expression.is_some(),
            default_expression: self.default_value_expression.clone(),
            enum_values: self.enum_values.clone().unwrap_or_default(),
        }
    }
}

/// Returns `"database"."table"`.
pub(crate) fn quoted(id: &TableId) -> String {
    let name = quote_identifier(&id.name);
    if id.namespace.is_empty() {
        return name;
    }
    format!("{}.{name}", quote_identifier(&id.namespace))
}

/// The inverse of [`quoted`]. Old releases of Debezium wrote no quotes.
fn parse_id(text: &str) -> TableId {
    let mut namespace = String::new();
    let mut name = String::new();
    let mut is_quoted = false;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => name.push('"'),
            '"' => is_quoted = !is_quoted,
            '.' if !is_quoted => namespace = std::mem::take(&mut name),
            _ => name.push(character),
        }
    }
    TableId { namespace, name }
}
