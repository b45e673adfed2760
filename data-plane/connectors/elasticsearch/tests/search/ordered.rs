//! Tests the target of ordered copies with the actions that the sink's state machine would send.

mod clusters;
mod documents;
mod indexes;
mod ingest;
mod journals;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use towpath_connect::ConfigMap;
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::{Column, Name, Reference, Table, Type, TypeKind};
use towpath_copy::sink::{
    Action, Alteration, Checkpoint, Deletion, Found, Lookup, Place, Publication, Role, RowSet, Status,
    Stored, StoredTable, TableFault, Target, TargetError,
};
use towpath_search_target::SearchTarget;

use crate::harness::Search;

/// An encoded `StreamState` that has only its format. The target decodes the state of each commit.
const STREAM: &[u8] = &[0x08, 1];
/// An encoded `TableState` with an empty progress. No bytes at all would mean that there is no table.
const TABLE_STATE: &[u8] = &[0x22, 0];

/// A sink whose index prefix is the test's index name. So the table without a name has that as its alias.
struct Copier<'a> {
    search: &'a Search,
    target: SearchTarget,
    stored: Stored,
}

impl<'a> Copier<'a> {
    async fn open(search: &'a Search) -> Self {
        Self::open_with(search, &config(search)).await
    }

    async fn open_with(search: &'a Search, config: &ConfigMap) -> Self {
        let mut target = SearchTarget::from_config("sink", config).unwrap();
        let stored = target.open().await.unwrap();
        Self {
            search,
            target,
            stored,
        }
    }

    /// Performs the actions in a transaction that stays open.
    async fn begin(&mut self, mut actions: Vec<Action>) -> Result<(), TargetError> {
        let expected = self.stored.token;
        actions.insert(
            0,
            Action::Begin {
                expected,
                token: expected + 1,
                engine: String::new(),
                origin: String::new(),
            },
        );
        self.target.execute(&actions).await
    }

    /// Stores more tables than the head document carries.
    async fn commit(&mut self, mut actions: Vec<Action>) -> Result<(), TargetError> {
        let is_first = self.stored.token == 0;
        let table = |number: u64| StoredTable {
            number,
            name: Name::default(),
            status: Status::Live,
            reason: String::new(),
            state: Bytes::from_static(TABLE_STATE),
        };
        actions.push(Action::Commit(Checkpoint {
            stream: Bytes::from_static(STREAM),
            offset: 0,
            position: 0,
            time: 0,
            tables: (1..=20).filter(|_| is_first).map(table).collect(),
            removed: Vec::from_iter((!is_first).then_some(20)),
            foldings: is_first.then(|| "foldings".into()),
        }));
        self.begin(actions).await?;
        self.stored.token += 1;
        Ok(())
    }

    async fn fault(&mut self, actions: Vec<Action>) -> TableFault {
        match self.commit(actions).await {
            Err(TargetError::Table(fault)) => fault,
            other => panic!("{other:?}"),
        }
    }

    async fn stage(&mut self, place: &Place, rows: Vec<Bytes>) {
        let staging = staging(place);
        self.commit(vec![
            Action::Create(staging.clone()),
            write(&staging, |set| set.inserts = rows),
        ])
        .await
        .unwrap();
    }

    async fn load(&mut self, place: &Place, rows: Vec<Bytes>) {
        self.stage(place, rows).await;
        self.commit(vec![publish(place)]).await.unwrap();
    }

    /// The reason why an inspection has the table reloaded, or an empty text.
    async fn inspect(&mut self, place: &Place) -> String {
        let inspection = self.target.inspect(std::slice::from_ref(place)).await.unwrap();
        assert!(inspection.findings.is_empty(), "{inspection:?}");
        inspection
            .faults
            .into_iter()
            .map(|fault| fault.problem.reason)
            .collect()
    }

    /// The names of the indexes behind the prefix and `suffix`.
    async fn indexes(&self, suffix: &str) -> Vec<String> {
        let path = format!(
            "/{}{suffix}/_alias?expand_wildcards=all&ignore_unavailable=true",
            self.search.index
        );
        self.search
            .get(&path)
            .await
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect()
    }

    /// The sorted values of a field, without a refresh.
    async fn values(&self, suffix: &str, field: &str) -> Json {
        let found = self
            .search
            .get(&format!("/{}{suffix}/_search?size=100", self.search.index))
            .await;
        let hits = found["hits"]["hits"]
            .as_array()
            .unwrap_or_else(|| panic!("{found}"));
        let mut values = Vec::from_iter(hits.iter().map(|hit| &hit["_source"][field]));
        values.sort_by_key(ToString::to_string);
        json!(values)
    }

    async fn remove(self) {
        run(
            self.search,
            &format!("DELETE /{}", self.indexes("*").await.join(",")),
        )
        .await;
    }
}

fn config(search: &Search) -> ConfigMap {
    search.config(&[
        ("name", "sink"),
        ("copy.ordered", "true"),
        ("copy.index.prefix", &search.index),
        ("batch.size", "4"),
    ])
}

/// Sends a request such as `PUT /path {"a":1}`.
async fn run(search: &Search, request: &str) {
    let parts = Vec::from_iter(request.splitn(3, ' '));
    let answer = search
        .request(parts[0], parts[1], parts.get(2).map(|body| body.parse().unwrap()))
        .await;
    assert!(answer["error"].is_null(), "{request}: {answer}");
}

/// Sends the request that a fix quotes last.
async fn follow(search: &Search, fix: &str) {
    run(search, fix.rsplit('`').nth(1).unwrap()).await;
}

/// A visible table whose key is its first column. A column whose name ends with `[]` is an array.
fn table(search: &Search, columns: &[(&str, TypeKind)]) -> Place {
    let columns = columns.iter().zip(1..).map(|(&(name, kind), id)| Column {
        id,
        name: name.trim_end_matches("[]").to_owned(),
        r#type: Some(Type {
            kind: kind.into(),
            is_array: name.ends_with("[]"),
            ..Type::default()
        }),
        ..Column::default()
    });
    let definition = Table {
        name: Some(Name::new("", &search.index)),
        columns: columns.collect(),
        key: vec![1],
        ..Table::default()
    };
    Place {
        number: 1,
        role: Role::Visible,
        definition: definition.into(),
    }
}

fn changed(place: &Place, change: impl FnOnce(&mut Table)) -> Place {
    let mut place = place.clone();
    change(Arc::make_mut(&mut place.definition));
    place
}

/// Makes the second column a foreign key.
fn with_reference(place: &Place) -> Place {
    changed(place, |table| {
        table.references.push(Reference {
            columns: vec![2],
            ..Reference::default()
        });
    })
}

fn lookup(place: &Place, value: &str, columns: &[u32]) -> Lookup {
    Lookup {
        place: place.clone(),
        reference: place.definition.references[0].clone(),
        values: rows(&[value]),
        buckets: rows(&[value]),
        columns: columns.to_vec(),
    }
}

/// Returns the first column of the rows that refer to a value.
async fn find(copier: &mut Copier<'_>, place: &Place, value: &str) -> Vec<Bytes> {
    let mut found = Found::default();
    copier
        .target
        .find(&lookup(place, value, &[1]), &mut found)
        .await
        .unwrap();
    found.into_rows()
}

fn alter(from: &Place, to: &Place) -> Vec<Action> {
    vec![Action::Alter(vec![Alteration {
        place: from.clone(),
        definition: to.definition.clone(),
    }])]
}

fn staging(place: &Place) -> Place {
    Place {
        role: Role::Staging,
        ..place.clone()
    }
}

fn publish(place: &Place) -> Action {
    Action::Publish(Publication {
        staging: staging(place),
        visible: None,
        is_inherited: false,
        source: Name::new("shop", &place.definition.name.as_ref().unwrap().name),
    })
}

fn write(place: &Place, fill: impl FnOnce(&mut RowSet)) -> Action {
    let mut set = RowSet {
        place: place.clone(),
        is_tolerant: false,
        truncates: false,
        deletes: Vec::new(),
        transients: Vec::new(),
        updates: Vec::new(),
        inserts: Vec::new(),
        moves: Vec::new(),
    };
    fill(&mut set);
    Action::Write(vec![set])
}

/// Encodes cells that are separated by `|`. `-` is null, and `=` unchanged.
fn row(text: &str) -> Bytes {
    cells::encode(text.split('|').map(|cell| match cell {
        "-" => Cell::Null,
        "=" => Cell::Unchanged,
        value => Cell::Value(value.as_bytes()),
    }))
}

fn rows(texts: &[&str]) -> Vec<Bytes> {
    texts.iter().copied().map(row).collect()
}

fn deletion(key: &str, count: u64) -> Vec<Deletion> {
    vec![Deletion { key: row(key), count }]
}
