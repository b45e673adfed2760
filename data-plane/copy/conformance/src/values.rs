//! Edge values of every type, which the model's one-byte cells cannot express. The actions go straight to the target.

mod holds;
mod online;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use towpath_connect::ConfigMap;
use towpath_copy::cells;
use towpath_copy::messages::{Column, Conversion, LoadRows, Name, Table, TableState, Type, TypeKind};
use towpath_copy::sink::{
    Action, Checkpoint, Deletion, Place, Publication, Role, RowSet, Status, StoredTable, TargetPlugin,
};
use towpath_copy::translation::{Converted, Rules, Translator, canonical};
use towpath_copy::verify::TargetReader;

use crate::model::ENGINE;
use crate::model::target::places_of;
use crate::rows::{self, TextRow};

/// Distinct texts that a collation could confuse, or that need escaping. They are also the keys.
const TEXTS: &[&str] = &[
    "", " ", "a", "A", "a ", "á", "😀", "😁", "NULL", r"\N", "'\"`\\", "\t\r\n", "%_?$1/#", "a\0b",
];
const COLUMNS: [(TypeKind, &[&str]); 17] = [
    (TypeKind::Text, TEXTS),
    (TypeKind::Text, TEXTS),
    (TypeKind::Boolean, &["t", "f"]),
    (TypeKind::Int16, &["-32768", "32767", "0"]),
    (TypeKind::Int32, &["-2147483648", "2147483647"]),
    (TypeKind::Int64, &["-9223372036854775808", "9223372036854775807"]),
    (TypeKind::Float32, &["0.1", "-3.4028235e38", "1e-45", "NaN"]),
    (
        TypeKind::Float64,
        &["0.1", "1.7976931348623157e308", "5e-324", "-Infinity"],
    ),
    (
        TypeKind::Decimal,
        &["1.50", "-12345678901234567890.0123456789", "NaN"],
    ),
    (TypeKind::Binary, &[r"\x", r"\x00", r"\xff275c00"]),
    (
        TypeKind::Date,
        &["0001-01-01", "9999-12-31", "1582-10-10", "infinity"],
    ),
    (TypeKind::Time, &["00:00:00", "23:59:59.999999"]),
    (
        TypeKind::Timestamp,
        &["0001-01-01 00:00:00", "9999-12-31 23:59:59.999999"],
    ),
    (
        TypeKind::Instant,
        &["1969-12-31 23:59:59.999999+00", "2038-01-19 03:14:08+00"],
    ),
    (
        TypeKind::Json,
        &["null", "[]", "\"a\"", r#"{"":{"a.b":[1,"é\n"]}}"#],
    ),
    (TypeKind::Uuid, &["ffffffff-ffff-ffff-ffff-ffffffffffff"]),
    (TypeKind::Duration, &["-838:59:59", "25:00:00.000001"]),
];

struct Session<T> {
    target: T,
    reader: Box<dyn TargetReader>,
    token: i64,
}

/// The target's test table, with one column for each of [`COLUMNS`].
struct Sample {
    place: Place,
    source: Name,
    conversions: Vec<Conversion>,
}

pub(crate) async fn check<T: TargetPlugin>(config: &ConfigMap) {
    let mut target = T::from_config(crate::SINK, config).unwrap();
    let token = target.open().await.unwrap().token;
    let translator = Translator::new(target.dialect(), Rules::default(), Some(String::new()));
    let reader = T::reader(config).await.unwrap();
    let mut session = Session {
        target,
        reader,
        token,
    };
    session
        .check(&Sample::new(&translator, 1, "keyed", vec![1]))
        .await;
    session
        .check(&Sample::new(&translator, 2, "keyless", Vec::new()))
        .await;
    session.check_journals().await;
    let scanned = Sample::new(&translator, 3, "scanned", vec![1]);
    session.check_scans(&scanned).await;
    session.check_stale_job(&scanned, config).await;
    session.check_online_publication(&scanned).await;
    session.reader.close().await;
    session.target.close().await;
}

impl<T: TargetPlugin> Session<T> {
    async fn check(&mut self, sample: &Sample) {
        let mut rows = sample.rows(0);
        self.load(sample, &rows, None).await;
        self.compare(sample, &rows, "a load").await;

        let is_keyed = !sample.place.definition.key.is_empty();
        if is_keyed {
            rows = sample.rows(1);
            self.commit(sample.write(|set| set.updates = encode_all(&rows)))
                .await;
            self.compare(sample, &rows, "updates").await;
        }

        // Similar texts are neighbors, so deleting every other row shows whether the target confuses them.
        for first in [0, 1] {
            let deleted: Vec<_> = rows.iter().skip(first).step_by(2).cloned().collect();
            let kept: Vec<_> = rows.iter().skip(1 - first).step_by(2).cloned().collect();
            let deletion = |row: &TextRow| Deletion {
                key: encode(if is_keyed { &row[..1] } else { row }),
                count: 1,
            };
            self.commit(sample.write(|set| set.deletes = deleted.iter().map(deletion).collect()))
                .await;
            self.compare(sample, &kept, "deletes").await;
            self.commit(sample.write(|set| set.inserts = encode_all(&deleted)))
                .await;
            self.compare(sample, &rows, "inserts").await;
        }

        let rows = sample.rows(2);
        self.load(sample, &rows, Some(Arc::clone(&sample.place.definition)))
            .await;
        self.compare(sample, &rows, "a reload").await;
        self.check_online_comparison(sample, &rows).await;
    }

    async fn load(&mut self, sample: &Sample, rows: &[TextRow], visible: Option<Arc<Table>>) {
        self.stage(sample, &[rows], visible.is_some()).await;
        self.commit(sample.publish(visible)).await;
    }

    /// Creates, fills and indexes the staging table. Several `parts` may repeat each other's keys.
    async fn stage(&mut self, sample: &Sample, parts: &[&[TextRow]], is_reload: bool) {
        let staging = sample.staging();
        let may_repeat_keys = parts.len() > 1;
        self.commit(Action::Create(staging.clone())).await;
        for rows in parts {
            let chunk = LoadRows {
                table: staging.definition.id,
                count: rows.len().try_into().unwrap(),
                rows: encode_all(rows).concat().into(),
                may_repeat_keys,
                ..LoadRows::default()
            };
            self.commit(Action::Load(staging.clone(), vec![chunk])).await;
        }
        self.commit(Action::Index {
            staging,
            is_reload,
            may_repeat_keys,
        })
        .await;
    }

    async fn commit(&mut self, action: Action) {
        let actions = self.transaction(action);
        if let Err(error) = self.target.execute(&actions).await {
            panic!("the target refused edge values: {error:?}\n{:?}", actions[1]);
        }
        self.token += 1;
    }

    fn transaction(&self, action: Action) -> [Action; 3] {
        let begin = Action::Begin {
            expected: self.token,
            token: self.token + 1,
            engine: ENGINE.to_owned(),
            origin: String::new(),
        };

        // Store a state for the table, because a target may discard a table that has none.
        let table = places_of(&action).first().map(|place| {
            let state = TableState {
                wanted: Some(Table::clone(&place.definition)),
                ..TableState::default()
            };
            StoredTable {
                number: place.number,
                name: place.definition.name.clone().unwrap(),
                status: Status::Live,
                reason: String::new(),
                state: state.encode_to_vec().into(),
            }
        });

        let commit = Action::Commit(Checkpoint {
            stream: Bytes::new(),
            offset: 0,
            position: 0,
            time: 0,
            tables: Vec::from_iter(table),
            removed: Vec::new(),
            foldings: None,
        });
        [begin, action, commit]
    }

    async fn compare(&mut self, sample: &Sample, expected: &[TextRow], step: &str) {
        let tables = [Table::clone(&sample.place.definition)];
        let found = rows::read(&mut *self.reader, &tables, &[]).await.remove(0);
        let context = format!("the edge values in table {} differ after {step}", sample.source);
        assert_eq!(found.len(), expected.len(), "{context}");
        for (found, expected) in sample.normalized(&found).iter().zip(&sample.normalized(expected)) {
            assert_eq!(found, expected, "{context}");
        }
    }
}

impl Sample {
    fn new(translator: &Translator, number: u64, name: &str, key: Vec<u32>) -> Self {
        let columns = (1..).zip(COLUMNS).map(|(id, (kind, _))| Column {
            id,
            name: format!("c{id}"),
            r#type: Some(Type {
                kind: kind.into(),
                ..Type::default()
            }),
            is_nullable: !key.contains(&id),
            ..Column::default()
        });

        let source = Name::new("", name);
        let table = Table {
            id: number,
            name: Some(source.clone()),
            columns: columns.collect(),
            key,
            ..Table::default()
        };

        let (definition, translation) = translator.translate(ENGINE, &table);
        assert_eq!(definition.withheld, None, "the dialect refuses a table");
        let conversions = translation.expect("the model's engine is not native").conversions;
        Self {
            conversions: table
                .columns
                .iter()
                .map(|column| conversions[&column.id])
                .collect(),
            place: Place {
                number,
                role: Role::Visible,
                definition: Arc::new(definition),
            },
            source,
        }
    }

    /// Returns a row for each key. The other columns cycle through their values and null, starting at `shift`. Values that
    /// the dialect rules out are omitted.
    fn rows(&self, shift: usize) -> Vec<TextRow> {
        let cell = |row: usize, column: usize| {
            let values = COLUMNS[column].1;
            let index = if column == 0 {
                row
            } else {
                (row + shift) % (values.len() + 1)
            };
            match self.conversions[column].convert(values.get(index)?.as_bytes()) {
                Converted::Exact(value) => Some(String::from_utf8(value.into_owned()).unwrap()),
                Converted::Changed(_) | Converted::Rejected => None,
            }
        };

        let rows = (0..TEXTS.len()).map(|row| {
            (0..COLUMNS.len())
                .map(|column| cell(row, column))
                .collect::<Vec<_>>()
        });
        rows.filter(|row| row[0].is_some()).collect()
    }

    fn staging(&self) -> Place {
        Place {
            role: Role::Staging,
            ..self.place.clone()
        }
    }

    fn publish(&self, visible: Option<Arc<Table>>) -> Action {
        Action::Publish(Publication {
            staging: self.staging(),
            visible,
            is_inherited: false,
            source: self.source.clone(),
        })
    }

    fn write(&self, fill: impl FnOnce(&mut RowSet)) -> Action {
        let mut set = RowSet {
            place: self.place.clone(),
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

    /// Sorts the rows, and normalizes their values as `kcctl verify` does.
    fn normalized(&self, rows: &[TextRow]) -> Vec<TextRow> {
        let mut rows = rows.to_vec();
        for (cell, conversion) in rows
            .iter_mut()
            .flat_map(|row| row.iter_mut().zip(&self.conversions))
        {
            if let Some(text) = cell {
                let spelled = canonical(conversion.target_kind(), text.as_bytes());
                *text = String::from_utf8(spelled.into_owned()).unwrap();
            }
        }
        rows.sort();
        rows
    }
}

fn encode(row: &[Option<String>]) -> Bytes {
    cells::encode(row.iter().map(|cell| cell.as_ref().map(String::as_bytes).into()))
}

fn encode_all(rows: &[TextRow]) -> Vec<Bytes> {
    rows.iter().map(|row| encode(row)).collect()
}
