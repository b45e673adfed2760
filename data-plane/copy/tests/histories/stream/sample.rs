//! Small messages, and batches that together have every entry of the format.

use bytes::Bytes;
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::*;

pub(super) fn row(values: &[&str]) -> Bytes {
    cells::encode(values.iter().map(|value| Cell::Value(value.as_bytes())))
}

pub(super) fn column(id: u32, name: &str, kind: TypeKind) -> Column {
    Column {
        id,
        name: name.into(),
        r#type: Some(Type {
            kind: kind.into(),
            ..Type::default()
        }),
        ..Column::default()
    }
}

pub(super) fn table(id: u64) -> Table {
    Table {
        id,
        name: Some(Name::new("public", format!("t{id}"))),
        generation: 3,
        columns: vec![
            column(1, "id", TypeKind::Int32),
            column(2, "note", TypeKind::Text),
        ],
        key: vec![1],
        ..Table::default()
    }
}

pub(super) fn start() -> Start {
    Start {
        engine: "postgresql".into(),
        origin: "shop".into(),
        log: 5,
        position: 100,
        resync: 6,
        request: 7,
        ..Start::default()
    }
}

fn change(operation: Operation, old: Option<Bytes>, new: Bytes) -> Change {
    Change {
        operation: operation.into(),
        layout: 1,
        old,
        new,
        ..Change::default()
    }
}

/// The first batch of a run. `format-1.hex` has its bytes.
pub(super) fn batch() -> Batch {
    let key = cells::encode([Cell::Value(b"1"), Cell::Null]);
    let changes = vec![
        change(Operation::Insert, None, row(&["1", &"x".repeat(126)])),
        change(
            Operation::Update,
            Some(key.clone()),
            cells::encode([Cell::Value(b"2"), Cell::Unchanged]),
        ),
        change(Operation::Delete, Some(key), Bytes::new()),
    ];
    let entries = [
        Kind::Start(start()),
        Kind::Catalog(Catalog {
            position: 101,
            tables: vec![elaborate_table()],
            dropped: vec![8],
            released: vec![9],
            is_complete: true,
            foldings: Vec::new(),
        }),
        Kind::Transaction(Transaction {
            position: 102,
            id: 77,
            changes,
            ..Transaction::default()
        }),
        Kind::Prune(Prune {
            table: 1,
            position: 103,
            predicate: "id < 0".into(),
        }),
        Kind::LoadBegin(LoadBegin {
            layout: Some(table(1).layout()),
            estimated_rows: 10,
            family: 0,
            knows_requests: false,
        }),
        Kind::LoadRows(LoadRows {
            table: 1,
            count: 2,
            rows: row(&["3", "", "4", "d"]),
            ..LoadRows::default()
        }),
        Kind::LoadChanges(LoadChanges {
            table: 1,
            changes: vec![change(Operation::Truncate, None, Bytes::new())],
            family: 0,
        }),
        Kind::LoadEnd(LoadEnd {
            table: 1,
            is_aborted: true,
            problem: Some(Problem::new("why", "how")),
            reason: String::new(),
        }),
    ];
    Batch {
        layouts: vec![table(2).layout(), table(1).layout()],
        entries: entries.map(Entry::from).into(),
        commit: Some(Commit {
            position: 104,
            time: 1_700_000_000_000_000,
            catalog_position: 101,
            ..Commit::default()
        }),
        captions: vec![Caption {
            table: 1,
            name: "public.t1".into(),
            columns: vec![1, 2],
            column_names: vec!["id".into(), "note".into()],
        }],
    }
}

/// The same batch with a foreign key, and a cascade as its transaction's last change.
pub(super) fn batch_with_cascade() -> Batch {
    let mut batch = batch();
    for entry in &mut batch.entries {
        match entry.kind.as_mut().unwrap() {
            Kind::Catalog(catalog) => {
                catalog
                    .foldings
                    .push(towpath_copy_conformance::model::innodb::folding());
                catalog.tables[0].references.push(Reference {
                    id: 5,
                    name: "fk".into(),
                    columns: vec![2],
                    on_update: Reaction::SetNull.into(),
                    foldings: vec!["ci".into()],
                    ..Reference::default()
                });
            }
            Kind::Transaction(transaction) => transaction.changes.push(Change {
                reference: 5,
                ..change(Operation::Cascade, Some(row(&["a"])), row(&["b"]))
            }),
            _ => {}
        }
    }
    batch
}

fn elaborate_table() -> Table {
    let name = |name: &str| Some(Name::new("s", name));
    let base = column(1, "id", TypeKind::Int32);
    let kinds = [
        user_type::Kind::Enumeration(Enumeration {
            labels: vec![Label {
                id: 1,
                text: "new".into(),
            }],
        }),
        user_type::Kind::Domain(base.clone()),
        user_type::Kind::Composite(Composite {
            fields: vec![base.clone()],
        }),
        user_type::Kind::Range(base),
    ];
    let mut table = table(1);
    table.refresh = 4;
    table.columns.push(Column {
        id: 3,
        name: "prices".into(),
        r#type: Some(Type {
            kind: TypeKind::Decimal.into(),
            name: name("numeric"),
            modifiers: vec!["10".into(), "2".into()],
            is_array: true,
            extension: "e".into(),
            labels: Vec::new(),
        }),
        collation: name("C"),
        is_nullable: true,
        fill: Some(Bytes::new()),
        expression: "ARRAY[id]".into(),
        sampled_digits: None,
    });
    table.indexes.push(Index {
        name: "i".into(),
        method: "btree".into(),
        parts: vec![IndexPart {
            column: 1,
            expression: "-id".into(),
            collation: name("C"),
            operator_class: name("ops"),
            is_descending: true,
            has_nulls_first: true,
            prefix_length: 0,
        }],
        included: vec![2],
        predicate: "id > 0".into(),
        is_unique: true,
        is_primary: true,
        options: vec!["fillfactor=70".into()],
    });
    table.types = (1..)
        .zip(kinds)
        .map(|(id, kind)| UserType {
            id,
            name: name("u"),
            kind: Some(kind),
        })
        .collect();
    table.withheld = Some(Problem::new("why", "how"));
    table
}
