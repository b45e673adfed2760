//! A captured table: converts the cells of its rows to record values.

use bytes::Bytes;
use bytestring::ByteString;
use towpath_cdc::modes::FailureMode;
use towpath_cdc::{Layout, Row, Table, intern};
use towpath_connect::{Result, SchemaBuilder, SchemaRef, Value};
use towpath_postgres_types::{Converter, Described, KeyFlaw};
use towpath_postgres_wire::{Cell, Tuple};

use super::record_key;
use crate::server::feed::updated_cells;
use crate::settings::{Settings, UnreliableKeyMode};

pub(crate) struct Captured {
    pub(crate) table: Table,
    pub(crate) layout: Layout,
    /// The values of `source.schema` and `source.table`.
    pub(crate) names: [ByteString; 2],
    /// Whether its inserted rows are signals.
    pub(crate) has_signals: bool,
    pub(crate) converters: Vec<Converter>,
    /// For each column, whether its cells are converted. The others become null.
    is_converted: Vec<bool>,
    has_enums: bool,
    on_failure: FailureMode,
}

impl Captured {
    pub(crate) fn new(described: Described, settings: &Settings, source: &SchemaRef) -> Result<Self> {
        let mode = settings.on_unreliable_key;
        let settings = &settings.common;
        if mode != UnreliableKeyMode::Allow
            && record_key::flaw(&described, &settings.filters) == Some(KeyFlaw::Partial)
        {
            return Err(record_key::error(&record_key::describe_partial(&described.table)));
        }

        let Described {
            table, converters, ..
        } = described;
        let layout = Layout::new(&table, settings, source)?;
        Ok(Self {
            is_converted: layout.used_columns().to_vec(),
            layout,
            names: [intern(&table.id.namespace), intern(&table.id.name)],
            has_signals: settings.signals.listens_to(&table.id),
            has_enums: converters.iter().any(Converter::is_enum),
            converters,
            table,
            on_failure: settings.modes.on_conversion_failure,
        })
    }

    /// Like [`Self::new`], but these columns are optional and always null.
    pub(crate) fn with_nulls(
        mut described: Described,
        nulls: &[usize],
        settings: &Settings,
        source: &SchemaRef,
    ) -> Result<Self> {
        for &index in nulls {
            if let Some(schema) = &mut described.table.columns[index].schema {
                *schema = SchemaBuilder::like(schema).optional().build()?;
            }
        }
        let mut captured = Self::new(described, settings, source)?;
        for &index in nulls {
            captured.is_converted[index] = false;
        }
        Ok(captured)
    }

    /// Whether the row has an enum label that was added after the table was described. The server does not announce new
    /// labels.
    pub(crate) fn has_new_label(&self, tuple: &Tuple) -> bool {
        let is_new = |(converter, cell): (&Converter, _)| converter.is_enum() && !converter.knows_label(cell);
        self.has_enums && self.converters.iter().zip(tuple.cells()).any(is_new)
    }

    pub(crate) fn row(&self, tuple: &Tuple) -> Result<Row> {
        self.row_of(&mut tuple.cells().map(|cell| (cell, tuple.buffer())))
    }

    /// Converts the new row of an update.
    pub(crate) fn updated_row(&self, old: &Tuple, new: &Tuple) -> Result<Row> {
        self.row_of(&mut updated_cells(old, new))
    }

    /// For an update whose new row cannot be converted, returns the old row and the new key if both can be converted.
    #[cold]
    pub(crate) fn old_row_and_new_key(&self, old: &Tuple, new: &Tuple) -> Option<(Row, Value)> {
        let mut values = Vec::with_capacity(self.converters.len());
        for (converter, (cell, buffer)) in self.converters.iter().zip(updated_cells(old, new)) {
            values.push(if self.layout.is_key_column(values.len()) {
                converter.convert(cell, buffer).ok()?
            } else {
                Value::Null
            });
        }
        let new_key = self.layout.row(values).ok()?.key;
        Some((self.row(old).ok()?, new_key))
    }

    /// Converts one cell for each column. Each comes with the buffer that owns it.
    pub(crate) fn row_of<'a>(&self, cells: &mut impl Iterator<Item = (Cell<'a>, &'a Bytes)>) -> Result<Row> {
        let mut values = Vec::with_capacity(self.converters.len());
        let columns = self.converters.iter().zip(&self.is_converted);
        for ((converter, &is_used), (cell, buffer)) in columns.zip(cells) {
            let converted = if is_used {
                converter.convert(cell, buffer)
            } else {
                Ok(Value::Null)
            };
            values.push(match converted {
                Ok(value) => value,
                Err(error) => {
                    self.on_failure
                        .replace_value(&self.table, &self.layout, values.len(), &error)?
                }
            });
        }
        self.layout.row(values)
    }
}
