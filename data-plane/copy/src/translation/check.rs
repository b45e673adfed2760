//! Passes table definitions from a source's validation to a sink's,
//! to find untranslatable tables before the connectors are created.

use std::collections::BTreeMap;

use prost::Message as _;
use serde_json::json;
use towpath_connect::copy::target_check;
use towpath_connect::{ConfigMap, ConfigWarning};

use super::values::{from_hex, to_hex};
use super::{Translator, table_collision};
use crate::keys::{CASTS, CHECK_DEFINITIONS, ORDERED};
use crate::messages::{Column, ForeignKey, Name, Problem, Secrets, Table};

/// The maximum number of notes shown. A single missing collation can cause a note for every table.
const MAX_NOTES: usize = 5;

/// A table's schema, name, key and columns. Each column is its ID, its name, and an index into the shared column properties.
type Outline = (String, String, Vec<u32>, Vec<(u32, String, usize)>);

/// A column's foreign keys, which are appended to its encoded properties. An older worker skips them as an unknown
/// field of the [`Column`].
#[derive(prost::Message)]
struct ColumnKeys {
    #[prost(message, repeated, tag = "1000")]
    foreign_keys: Vec<ForeignKey>,
    /// The table's `condition`.
    #[prost(fixed32, tag = "1001")]
    condition: u32,
    /// The table's `secrets`, only with its first column.
    #[prost(message, optional, tag = "1002")]
    secrets: Option<Secrets>,
}

#[derive(Debug, Default)]
pub struct Checked {
    /// The source's database engine.
    pub engine: String,
    /// The validation warnings. A warning for the key `copy.ordered` means that a table would be parked.
    pub warnings: Vec<ConfigWarning>,
    /// The translated definitions of the tables that can be copied, without the source's indexes.
    pub tables: Vec<Table>,
    /// The source's name for each of `tables`.
    pub sources: Vec<Name>,
    /// The source's definitions of all tables, without indexes.
    pub definitions: Vec<Table>,
}

/// Returns the `definitions` of a `SourceSchema`.
/// Equal column properties are stored once, so that thousands of tables fit a request.
pub fn encode_definitions<'a>(engine: &str, tables: impl IntoIterator<Item = &'a Table>) -> String {
    let mut shared = BTreeMap::new();
    let mut outlines = Vec::<Outline>::new();
    for table in tables.into_iter().filter(|table| table.withheld.is_none()) {
        let mut secrets = table.secrets.clone();
        let columns = table.columns.iter().cloned().map(|mut column| {
            let id = std::mem::take(&mut column.id);
            let name = std::mem::take(&mut column.name);
            let next = shared.len();
            column.fill = None;
            // Store a composite key only once, with its first copied column.
            let keys = table.foreign_keys.iter().filter(|key| {
                let mut columns = key.pairs().map(|(column, _)| column);
                columns.find(|column| table.column(*column).is_some()) == Some(id)
            });
            let keys = ColumnKeys {
                foreign_keys: keys.cloned().collect(),
                condition: table.condition,
                secrets: secrets.take(),
            };
            let properties = [column.encode_to_vec(), keys.encode_to_vec()].concat();
            (id, name, *shared.entry(to_hex(&properties)).or_insert(next))
        });
        let Name { schema, name } = table.name.clone().unwrap_or_default();
        outlines.push((schema, name, table.key.clone(), columns.collect()));
    }

    // Escape `$`, or a config provider would try to resolve `${…}` in a name.
    json!([engine, shared, outlines])
        .to_string()
        .replace('$', r"\u0024")
}

pub(crate) fn decode_definitions(text: &str) -> Option<(String, Vec<Table>)> {
    let (engine, encoded, outlines): (String, BTreeMap<String, usize>, Vec<Outline>) =
        serde_json::from_str(text).ok()?;
    let mut shared = BTreeMap::new();
    let mut shared_keys = BTreeMap::new();
    let mut tables = Vec::new();
    for (hex, number) in encoded {
        let properties = from_hex(hex.as_bytes())?;
        shared.insert(number, Column::decode(properties.as_slice()).ok()?);
        shared_keys.insert(number, ColumnKeys::decode(properties.as_slice()).ok()?);
    }

    for (id, (schema, name, key, columns)) in (1..).zip(outlines) {
        let column = |(id, name, number)| {
            Some(Column {
                id,
                name,
                ..shared.get(&number)?.clone()
            })
        };
        let keys: Vec<_> = columns
            .iter()
            .filter_map(|(_, _, number)| shared_keys.get(number))
            .collect();
        tables.push(Table {
            id,
            name: Some(Name { schema, name }),
            key,
            condition: keys.first().map_or(0, |first| first.condition),
            secrets: keys.first().and_then(|first| first.secrets.clone()),
            foreign_keys: keys.iter().flat_map(|one| &one.foreign_keys).cloned().collect(),
            columns: columns.into_iter().map(column).collect::<Option<_>>()?,
            ..Table::default()
        });
    }
    Some((engine, tables))
}

impl Translator {
    /// Translates the source's definitions, if this validation is asked to check any.
    pub fn check(&self, config: &ConfigMap) -> Checked {
        let mut checked = Checked::default();
        let Some(text) = target_check(config).schema.definitions else {
            return checked;
        };
        let Some((engine, sources)) = decode_definitions(&text) else {
            let message = "the tables were not checked, because the value is not from a source's validation";
            checked
                .warnings
                .push(ConfigWarning::new(CHECK_DEFINITIONS, message));
            return checked;
        };

        let mut holders = BTreeMap::new();
        let mut notes = Vec::new();
        for source in &sources {
            let (mut table, translation) = self.translate(&engine, source);
            let name = source.name.clone().unwrap_or_default();
            let holder = holders.entry(table.name.clone()).or_insert_with(|| name.clone());
            let collision = (*holder != name).then(|| table_collision(&name, holder));
            if let Some(Problem { reason, fix }) = table.withheld.take().or(collision) {
                let message = format!("table \"{name}\" cannot be copied: {reason}; {fix}");
                checked.warnings.push(ConfigWarning::new(ORDERED, message));
                continue;
            }
            checked.sources.push(name.clone());
            notes.extend(translation.map(|translation| (name, translation.notes)));
            checked.tables.push(table);
        }

        let notes = notes.iter().map(|(name, notes)| (name, notes.as_slice()));
        let remarks = self.remarks(&Vec::from_iter(&sources), notes);
        checked.warnings.extend(
            remarks
                .into_iter()
                .map(|remark| ConfigWarning::new(CASTS, remark)),
        );

        checked.engine = engine;
        checked.definitions = sources;
        checked
    }

    /// Returns messages for the user: one per cast rule that matches nothing, followed by the first few `notes`.
    pub(crate) fn remarks<'a>(
        &self,
        sources: &[&Table],
        notes: impl Iterator<Item = (&'a Name, &'a [String])>,
    ) -> Vec<String> {
        let mut remarks = self.rules.unmatched(sources);
        remarks.extend(self.dialect.unmatched_rules(sources));
        let mut notes = notes.flat_map(|(name, notes)| notes.iter().map(move |note| (name, note)));
        remarks.extend(
            notes
                .by_ref()
                .take(MAX_NOTES)
                .map(|(name, note)| format!("table \"{name}\": {note}")),
        );
        if let count @ 1.. = notes.count() {
            remarks.push(format!(
                "the definitions differ in {count} more place(s), which `kcctl verify` lists"
            ));
        }
        remarks
    }
}
