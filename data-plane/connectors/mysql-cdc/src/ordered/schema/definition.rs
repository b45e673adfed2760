//! A table as the stream shows it, after column filters and masks.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_cdc::hidden::Hiding;
use towpath_cdc::{CommonSettings, TableId, TextMask};
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::cells::Cell;
use towpath_copy::conditions::Filter;
use towpath_copy::messages::{Column, Index, IndexPart, Name, Problem, Secrets, Table, Type, TypeKind};
use towpath_mysql_ddl::shape::{self, ColumnType, IndexKind, Part, Shape};
use towpath_mysql_types::{TextCodec, ValueError};
use towpath_mysql_wire::TextRow;

use super::Reload;
use super::state::Entry;
use crate::hash::stable_hash;
use crate::server::sql::quoted;

/// The `hidden_by` of a column that the filters exclude.
pub(super) const EXCLUDED: u64 = 1;
/// The longest mask whose column is a `varchar`, which a MySQL target can index without a prefix.
const MAX_SHORT_MASK: usize = 255;

pub(crate) struct Definition {
    pub(crate) table: Table,
    pub(crate) name: TableId,
    /// Whether the table's engine has snapshots.
    pub(crate) is_transactional: bool,
    pub(super) view: Arc<View>,
}

/// Table definitions, keyed by table ID.
pub(super) type Definitions = BTreeMap<u64, Arc<Definition>>;

/// The properties of a table that depend only on its own shape and name.
pub(super) struct View {
    /// Whether the table filters select the table.
    pub(super) is_admitted: bool,
    pub(super) is_shadow: bool,
    /// One field for each column of the shape.
    pub(super) fields: Vec<Field>,
    pub(super) filter: Option<Filter>,
    /// The columns, the key and the indexes, and a problem with them.
    pub(super) table: Table,
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) codec: TextCodec,
    pub(super) treatment: Treatment,
    /// Whether the stream's old rows need the field's value.
    pub(super) identifies: bool,
    /// The positions of the fields from which a generated column is computed.
    pub(super) inputs: Vec<usize>,
}

pub(super) enum Treatment {
    Keep,
    Skip,
    Mask(TextMask),
}

/// What the rules do to the columns of a table.
pub(super) struct Treated {
    /// One treatment for each column of the shape.
    pub(super) treatments: Vec<Treatment>,
    pub(super) secrets: Secrets,
    /// Set if the table has hidden values that no rule covers.
    pub(super) exposure: Option<Problem>,
}

impl Definition {
    /// The query for the rows that [`Self::encode`] takes, without [`Self::condition`].
    pub(crate) fn select(&self) -> String {
        let columns: Vec<_> = self
            .fields()
            .map(|field| field.codec.select(&quote_identifier(&field.name)))
            .collect();
        format!("SELECT {} FROM {}", columns.join(", "), quoted(&self.name))
    }

    /// Appends the cells of the table's layout.
    pub(crate) fn encode(&self, row: &TextRow, out: &mut Vec<u8>) -> Result<(), Problem> {
        let mut buffer = Vec::new();
        for (field, cell) in self.fields().zip(row.cells()) {
            let text = cell
                .map(|cell| field.codec.print_queried(cell, &mut buffer))
                .transpose();
            field.write(text.map_err(|error| field.problem(error))?, out);
        }
        Ok(())
    }

    /// The codec of the layout's cell at `position`. Returns `None` if a mask changes that cell.
    pub(crate) fn unmasked_codec(&self, position: usize) -> Option<&TextCodec> {
        let field = self.fields().nth(position)?;
        matches!(field.treatment, Treatment::Keep).then_some(&field.codec)
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        self.view.fields.iter().filter(|field| field.is_copied())
    }
}

impl Field {
    pub(super) fn is_generated(&self) -> bool {
        !self.inputs.is_empty()
    }

    pub(super) fn is_copied(&self) -> bool {
        !matches!(self.treatment, Treatment::Skip)
    }

    #[inline]
    pub(super) fn write(&self, text: Option<&[u8]>, out: &mut Vec<u8>) {
        match &self.treatment {
            Treatment::Keep => Cell::from(text).write(out),
            Treatment::Mask(mask) => Cell::from(mask.apply(text).as_deref()).write(out),
            Treatment::Skip => {}
        }
    }

    pub(super) fn problem(&self, error: ValueError) -> Problem {
        let (reason, fix) = match error {
            ValueError::NoPlaceholder if self.is_generated() => (
                "the binlog omits this generated column",
                "set `binlog_row_image` to FULL in the server and in every session, or exclude the column",
            ),
            ValueError::NoPlaceholder => (
                "the binlog omits its value",
                "set `binlog_row_image` to FULL in the server and in every session",
            ),
            _ => (
                error.reason(),
                error
                    .fix()
                    .unwrap_or("add the column to the source's `column.exclude.list`"),
            ),
        };
        Problem::new(format!("column \"{}\" cannot be read: {reason}", self.name), fix)
    }
}

impl Treatment {
    pub(super) fn new(common: &CommonSettings, table: &TableId, column: &shape::Column) -> Self {
        if common.filters.admits_column(table, &column.name) {
            Self::from_masks(common, table, column)
        } else {
            Self::Skip
        }
    }

    pub(super) fn from_masks(common: &CommonSettings, table: &TableId, column: &shape::Column) -> Self {
        match (common.text_mask(table, &column.name), kind(&column.r#type)) {
            (Some(TextMask::Truncate(bytes)), TypeKind::Binary) => {
                Self::Mask(TextMask::Truncate(bytes.saturating_add(1).saturating_mul(2)))
            }
            (Some(TextMask::Truncate(_)), kind) if kind != TypeKind::Text => Self::Keep,
            (mask, _) => mask.map_or(Self::Keep, Self::Mask),
        }
    }

    pub(super) fn hiding(&self) -> Hiding {
        match self {
            Self::Keep => Hiding::Nothing,
            Self::Skip => Hiding::Whole,
            Self::Mask(mask) => Hiding::from_mask(Some(mask)),
        }
    }

    pub(super) fn digest(&self) -> u64 {
        match self {
            Self::Keep => 0,
            Self::Skip => EXCLUDED,
            Self::Mask(mask) => stable_hash([mask.signature().as_str()]),
        }
    }
}

impl Entry {
    /// Builds the table's view. `original` is the table whose rules apply to a shadow table.
    pub(super) fn build_view(
        &mut self,
        common: &CommonSettings,
        is_admitted: bool,
        original: Option<&TableId>,
    ) -> View {
        let ruled = original.unwrap_or(&self.name).clone();
        let Treated {
            treatments,
            secrets,
            exposure,
        } = self.treat_columns(common, &ruled, is_admitted || original.is_some());
        let columns = self.shape.columns.iter().zip(treatments);
        let mut fields = Vec::from_iter(columns.map(|(column, treatment)| {
            Field {
                name: column.name.clone(),
                codec: TextCodec::new(&column.r#type),
                treatment,
                identifies: true,
                inputs: column
                    .inputs
                    .iter()
                    .filter_map(|name| self.shape.position(name))
                    .collect(),
            }
        }));

        let mut table = describe(&self.shape, &fields);
        for (field, column) in fields.iter_mut().zip(&self.shape.columns) {
            field.identifies = table.key.is_empty() || table.key.contains(&column.id);
        }
        if table.key != self.key {
            self.key.clone_from(&table.key);
            self.reload(Reload::Generation, "its key has changed");
        }

        table.secrets = secrets.into_option();
        if exposure.is_some() {
            table.withheld = exposure;
        } else if table.columns.is_empty() {
            table.withheld = Some(Problem::new(
                "the column filters exclude all its columns",
                "include a column, or exclude the table",
            ));
        }

        View {
            is_admitted,
            is_shadow: original.is_some(),
            fields,
            filter: None,
            table,
        }
    }
}

fn describe(shape: &Shape, fields: &[Field]) -> Table {
    let columns = shape
        .columns
        .iter()
        .zip(fields)
        .filter(|(_, field)| field.is_copied());
    let mut table = Table {
        columns: columns
            .map(|(column, field)| describe_column(column, &field.treatment))
            .collect(),
        ..Table::default()
    };

    for index in &shape.indexes {
        let method = match index.kind {
            IndexKind::Primary | IndexKind::Unique | IndexKind::Plain => "btree",
            IndexKind::Fulltext => "fulltext",
            IndexKind::Spatial => "spatial",
        };
        let part = |part: &Part| {
            let position = shape.position(&part.column)?;
            let prefix_length = match fields[position].treatment {
                Treatment::Keep => part.prefix,
                Treatment::Mask(TextMask::Hash(_)) if method == "btree" => 0,
                Treatment::Mask(_) | Treatment::Skip => return None,
            };
            Some(IndexPart {
                column: shape.columns[position].id,
                prefix_length,
                is_descending: part.is_descending,
                ..IndexPart::default()
            })
        };

        let Some(parts) = index.parts.iter().map(part).collect::<Option<Vec<_>>>() else {
            continue;
        };
        let is_unique = index.kind <= IndexKind::Unique;
        let is_required = |part: &IndexPart| {
            table
                .column(part.column)
                .is_some_and(|column| !column.is_nullable)
        };
        if table.key.is_empty() && is_unique && parts.iter().all(is_required) {
            table.key = parts.iter().map(|part| part.column).collect();
        }

        table.indexes.push(Index {
            name: index.name.clone(),
            method: method.to_owned(),
            parts,
            is_unique,
            is_primary: index.kind == IndexKind::Primary,
            ..Index::default()
        });
    }
    table
}

fn describe_column(column: &shape::Column, treatment: &Treatment) -> Column {
    let (r#type, fill) = match treatment {
        Treatment::Mask(mask) => (masked_type(&column.r#type, mask), None),
        Treatment::Keep | Treatment::Skip => (column.r#type.clone(), column.fill.clone()),
    };
    Column {
        id: column.id,
        name: column.name.clone(),
        collation: (!r#type.collation.is_empty()).then(|| Name::new("", &r#type.collation)),
        r#type: Some(Type {
            kind: kind(&r#type).into(),
            name: Some(Name::new(
                "",
                r#type.name + if r#type.is_unsigned { " unsigned" } else { "" },
            )),
            modifiers: r#type.modifiers.iter().map(u32::to_string).collect(),
            labels: r#type.labels,
            ..Type::default()
        }),
        is_nullable: column.is_nullable,
        fill: fill.map(Into::into),
        ..Column::default()
    }
}

fn masked_type(original: &ColumnType, mask: &TextMask) -> ColumnType {
    let length = match mask {
        TextMask::Truncate(_) if kind(original) == TypeKind::Binary => {
            return ColumnType {
                name: "longblob".to_owned(),
                ..ColumnType::default()
            };
        }
        TextMask::Truncate(length) | TextMask::Asterisks(length) => *length,
        TextMask::Hash(_) => mask.signature().len(),
    };

    let short = u32::try_from(length.max(1))
        .ok()
        .filter(|_| length <= MAX_SHORT_MASK);
    ColumnType {
        name: short.map_or("longtext", |_| "varchar").to_owned(),
        modifiers: Vec::from_iter(short),
        collation: "utf8mb4_bin".to_owned(),
        ..ColumnType::default()
    }
}

/// The smallest kind that holds all values of the type.
fn kind(column: &ColumnType) -> TypeKind {
    let integer = |value_bits: u32| match value_bits {
        ..16 => TypeKind::Int16,
        16..32 => TypeKind::Int32,
        32..64 => TypeKind::Int64,
        _ => TypeKind::Decimal,
    };
    match column.name.as_str() {
        "bit" => integer(column.modifier(0)),
        "year" => TypeKind::Int16,
        "float" => TypeKind::Float32,
        "double" => TypeKind::Float64,
        "decimal" => TypeKind::Decimal,
        "date" => TypeKind::Date,
        "time" => TypeKind::Duration,
        "datetime" => TypeKind::Timestamp,
        "timestamp" => TypeKind::Instant,
        "json" => TypeKind::Json,
        "uuid" => TypeKind::Uuid,
        "inet4" | "inet6" => TypeKind::Text,
        _ if !column.collation.is_empty() => TypeKind::Text,
        _ => column.integer_bytes().map_or(TypeKind::Binary, |bytes| {
            integer(8 * u32::from(bytes) - u32::from(!column.is_unsigned))
        }),
    }
}
