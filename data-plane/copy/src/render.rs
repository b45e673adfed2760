//! A readable summary of one record, for `kcctl tap`. It is shortened, so it is no substitute for the record.

use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::cells::{self, Cell, Cells};
use crate::messages::entry::Kind;
use crate::messages::{
    Batch, Caption, Catalog, Change, Column, LoadRows, Name, Operation, Reaction, Reference, ScanKind, Table,
};
use crate::record;

/// Limits the entries shown per record, and separately the total of rows, changes and definitions.
const MAX_ITEMS: usize = 20;
const MAX_VALUE_BYTES: usize = 256;

/// Returns `None` unless `value` is a record of an ordered copy.
pub fn to_json(value: &[u8]) -> Option<Value> {
    let record = record::decode(Bytes::copy_from_slice(value)).ok()?;
    let mut shown = json!({"run": record.run, "sequence": record.sequence});
    let Some(batch) = record::single_batch(&record) else {
        shown["fragment"] = json!({"bytes": record.payload.len(), "continues": record.continues});
        return Some(shown);
    };

    let mut summary = Summary {
        batch: &batch,
        items_left: MAX_ITEMS,
    };
    if !batch.entries.is_empty() {
        let kinds = batch.entries.iter().filter_map(|entry| entry.kind.as_ref());
        let entries = kinds
            .take(MAX_ITEMS)
            .map_while(|kind| (summary.items_left > 0).then(|| summary.entry(kind)));
        shown["entries"] = shortened(entries.collect(), batch.entries.len());
    }

    if let Some(commit) = batch.commit {
        shown["commit"] = json!({"position": commit.position, "time_us": commit.time});
        if commit.lineage != 0 {
            shown["commit"]["lineage"] = commit.lineage.into();
        }
    }

    Some(shown)
}

struct Summary<'a> {
    batch: &'a Batch,
    items_left: usize,
}

impl Summary<'_> {
    fn entry(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Start(start) => json!({"start": {
                "engine": start.engine, "origin": start.origin, "log": start.log, "position": start.position,
            }}),
            Kind::Catalog(catalog) => json!({"catalog": self.catalog(catalog)}),
            Kind::Transaction(transaction) => json!({"transaction": {
                "id": transaction.id, "position": transaction.position, "changes": self.changes(&transaction.changes),
            }}),
            Kind::Prune(prune) => {
                json!({"prune": {"table": self.name(prune.table), "where": prune.predicate}})
            }
            Kind::LoadBegin(begin) => json!({"load_begin": {
                "table": begin.layout.as_ref().map(|layout| self.name(layout.table)),
                "estimated_rows": begin.estimated_rows,
                "family": begin.family,
            }}),
            Kind::LoadRows(LoadRows {
                table,
                scan: Some(scan),
                ..
            }) => {
                let label = match scan.kind() {
                    ScanKind::Unspecified => "scan_begin",
                    ScanKind::Offer => "scan_offer",
                    ScanKind::Refusal => "scan_refusal",
                };
                json!({label: {"table": self.name(*table), "estimated_rows": scan.estimated_rows}})
            }
            Kind::LoadRows(rows) => {
                json!({"load_rows": {"table": self.name(rows.table), "rows": self.rows(rows)}})
            }
            Kind::LoadChanges(load) => json!({"load_changes": self.changes(&load.changes)}),
            Kind::LoadEnd(end) => json!({"load_end": {
                "table": self.name(end.table),
                "is_aborted": end.is_aborted,
                "problem": end.problem.as_ref().map(|problem| &problem.reason),
            }}),
        }
    }

    fn catalog(&mut self, catalog: &Catalog) -> Value {
        let tables = catalog.tables.iter().take(self.reserve(catalog.tables.len()));
        json!({
            "tables": shortened(tables.map(definition).collect(), catalog.tables.len()),
            "dropped": catalog.dropped,
            "released": catalog.released,
            "is_complete": catalog.is_complete,
            "foldings": catalog.foldings.iter().map(|folding| &folding.name).collect::<Vec<_>>(),
        })
    }

    fn changes(&mut self, changes: &[Change]) -> Value {
        let first = changes.iter().take(self.reserve(changes.len()));
        shortened(first.map(|change| self.change(change)).collect(), changes.len())
    }

    fn change(&self, change: &Change) -> Value {
        let layout = &self.batch.layouts[change.layout as usize];
        let operation = change.operation();
        let verb = operation
            .as_str_name()
            .trim_start_matches("OPERATION_")
            .to_lowercase();
        let mut shown = json!({"operation": verb, "table": self.name(layout.table)});

        if operation == Operation::Cascade {
            let values = |cells: &Bytes| {
                Cells::new(cells)
                    .map(|cell| cell.value().map(text))
                    .collect::<Vec<_>>()
            };
            shown["reference"] = change.reference.into();
            shown["old"] = json!(change.old.as_ref().map(values));
            shown["new"] = json!((!change.new.is_empty()).then(|| values(&change.new)));
        } else if let Some(old) = &change.old {
            shown["old"] = row(old, &layout.columns, self.caption(layout.table));
        }

        if matches!(operation, Operation::Insert | Operation::Update) {
            shown["new"] = row(&change.new, &layout.columns, self.caption(layout.table));
        }
        shown
    }

    fn rows(&mut self, rows: &LoadRows) -> Value {
        let total = rows.count as usize;
        let count = self.reserve(total);
        let width = Cells::new(&rows.rows).count() / total.max(1);
        let caption = self
            .caption(rows.table)
            .filter(|caption| caption.columns.len() == width);
        let columns = caption.map_or_else(|| (1..).take(width).collect(), |caption| caption.columns.clone());
        let first = cells::rows(&rows.rows, rows.count, width).take(count);
        shortened(
            first.map(|encoded| row(encoded, &columns, caption)).collect(),
            total,
        )
    }

    /// Returns how many of `count` items may still be shown.
    fn reserve(&mut self, count: usize) -> usize {
        let granted = count.min(self.items_left);
        self.items_left -= granted;
        granted
    }

    fn caption(&self, table: u64) -> Option<&Caption> {
        self.batch.captions.iter().find(|caption| caption.table == table)
    }

    fn name(&self, table: u64) -> String {
        self.caption(table)
            .map_or_else(|| format!("#{table}"), |caption| caption.name.clone())
    }
}

fn definition(table: &Table) -> Value {
    let columns = table
        .columns
        .iter()
        .map(|column| (column.name.clone(), json!(type_text(column))));
    let key = table.key.iter().filter_map(|&id| Some(&table.column(id)?.name));

    json!({
        "id": table.id,
        "name": table.name.as_ref().map(Name::to_string),
        "columns": Map::from_iter(columns),
        "key": key.collect::<Vec<_>>(),
        "indexes": table.indexes.iter().map(|index| &index.name).collect::<Vec<_>>(),
        "references": Vec::from_iter(table.references.iter().map(|reference| foreign_key(reference, table))),
        "withheld": table.withheld.as_ref().map(|problem| &problem.reason),
    })
}

fn foreign_key(reference: &Reference, table: &Table) -> Value {
    let reaction = |reaction| match reaction {
        Reaction::Unspecified => None,
        Reaction::Cascade => Some("cascade"),
        Reaction::SetNull => Some("set null"),
    };
    json!({
        "id": reference.id,
        "name": reference.name,
        "columns": Vec::from_iter(reference.columns.iter().filter_map(|&id| Some(&table.column(id)?.name))),
        "parent": reference.parent,
        "on_delete": reaction(reference.on_delete()),
        "on_update": reaction(reference.on_update()),
    })
}

fn type_text(column: &Column) -> Option<String> {
    let column_type = column.r#type.as_ref()?;
    let name = &column_type.name.as_ref()?.name;
    let array = if column_type.is_array { "[]" } else { "" };
    Some(match column_type.modifiers.as_slice() {
        [] => format!("{name}{array}"),
        modifiers => format!("{name}({}){array}", modifiers.join(",")),
    })
}

/// Renders a row as a JSON object, without unchanged values. A column whose name is unknown appears as `#<id>`.
fn row(encoded: &[u8], columns: &[u32], caption: Option<&Caption>) -> Value {
    let name = |id: &u32| {
        let mut names = caption?.columns.iter().zip(&caption?.column_names);
        Some(names.find(|(other, _)| *other == id)?.1.clone())
    };
    let cells = columns.iter().zip(Cells::new(encoded));
    cells
        .filter(|(_, cell)| *cell != Cell::Unchanged)
        .map(|(id, cell)| {
            (
                name(id).unwrap_or_else(|| format!("#{id}")),
                cell.value().map(text),
            )
        })
        .collect()
}

fn text(value: &[u8]) -> String {
    if value.len() <= MAX_VALUE_BYTES {
        return String::from_utf8_lossy(value).into_owned();
    }
    let start = String::from_utf8_lossy(&value[..MAX_VALUE_BYTES]);
    format!(
        "{}… ({} bytes)",
        start.trim_end_matches(char::REPLACEMENT_CHARACTER),
        value.len()
    )
}

fn shortened(mut items: Vec<Value>, total: usize) -> Value {
    if items.len() < total {
        items.push(format!("… {} more", total - items.len()).into());
    }
    items.into()
}
