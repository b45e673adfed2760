//! Translation within the sink: what it writes, counts and reloads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::copy::{TableReport, TableState};
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{
    Batch, Catalog, Change, Commit, LoadBegin, LoadEnd, LoadRows, Name, Operation, Problem, Prune, Start,
    Table, TargetLayout, Transaction, Translation,
};
use towpath_copy::record;
use towpath_copy::sink::{Action, Machine, Page, Settings, Step, Stored};
use towpath_copy::translation::{Dialect, Limits};
use towpath_copy_conformance::model::target::{Connection, Server};

use super::{ENGINE, Strict, advised, table};

/// Copies one table, with a new machine for each batch, so that only stored state survives.
#[derive(Default)]
struct Sink {
    source: Table,
    rules: String,
    /// Replaces [`Strict`].
    dialect: Option<Arc<dyn Dialect>>,
    topic: Vec<Bytes>,
    run: u64,
    /// The offset of the run's first record.
    run_start: u64,
    stored: Stored,
    states: BTreeMap<u64, Bytes>,
    pages: Vec<Page>,
    /// The last row that was loaded or inserted.
    written: Bytes,
}

impl Sink {
    fn live() -> Self {
        Self::live_with(None, "")
    }

    fn live_with(dialect: Option<Arc<dyn Dialect>>, rules: &str) -> Self {
        let mut sink = Self {
            dialect,
            rules: format!("date=replace,{rules}"),
            source: table("Notes", &[("day", "date"), ("score", "float64")]),
            ..Self::default()
        };
        sink.restart_source(|_| {});
        assert_eq!(sink.load("0000-00-00 1").state, TableState::Live);
        sink
    }

    fn restart_source(&mut self, change: impl FnOnce(&mut Start)) -> TableReport {
        let mut start = Start {
            engine: ENGINE.to_owned(),
            origin: "first".to_owned(),
            ..Start::default()
        };
        change(&mut start);
        self.run += 1;
        self.run_start = self.topic.len() as u64;
        self.send(vec![Kind::Start(start), self.catalog()])
    }

    fn catalog(&self) -> Kind {
        Kind::Catalog(Catalog {
            tables: vec![self.source.clone()],
            is_complete: true,
            ..Catalog::default()
        })
    }

    fn load(&mut self, values: &str) -> TableReport {
        self.send(vec![
            Kind::LoadBegin(LoadBegin {
                layout: Some(self.source.layout()),
                ..LoadBegin::default()
            }),
            Kind::LoadRows(LoadRows {
                table: 1,
                count: 1,
                rows: row(values),
                ..LoadRows::default()
            }),
            Kind::LoadEnd(LoadEnd {
                table: 1,
                ..LoadEnd::default()
            }),
        ])
    }

    fn insert(&mut self, values: &str) -> TableReport {
        let change = Change {
            operation: Operation::Insert.into(),
            new: row(values),
            ..Change::default()
        };
        self.send(vec![Kind::Transaction(Transaction {
            position: self.topic.len() as u64,
            id: 0,
            changes: vec![change],
            ..Transaction::default()
        })])
    }

    fn send(&mut self, entries: Vec<Kind>) -> TableReport {
        let position = self.topic.len() as u64;
        let batch = Batch {
            layouts: vec![self.source.layout()],
            entries: entries.into_iter().map(Into::into).collect(),
            commit: Some(Commit {
                position,
                ..Commit::default()
            }),
            ..Batch::default()
        };
        self.topic.extend(record::encode(
            self.run,
            position - self.run_start,
            &batch,
            1 << 20,
        ));
        let now = Instant::now();
        let mut machine = self.start(now);
        machine.receive((0..).zip(self.topic.iter().cloned()).collect());
        machine.rewind();
        while let Some(step) = machine.step(now).unwrap() {
            if let Step::Execute(actions) = step {
                actions.into_iter().for_each(|action| self.perform(action));
                machine.executed(Ok(()), Vec::new(), now).unwrap();
            } else if let Step::Inspect(_) = step {
                machine.inspected(&[], now);
            } else if let Step::Read(wanted) = step {
                let pages = self.pages.iter().filter(|page| page.journal == wanted.journal);
                machine.read_pages(pages.cloned().collect()).unwrap();
            }
        }
        let report = machine.report();
        assert!(report.has_catalog);
        report.tables[0].clone()
    }

    fn start(&self, now: Instant) -> Machine {
        let settings = Settings {
            casts: self.rules.parse().unwrap(),
            ..Settings::default()
        };
        let server = Arc::<Mutex<Server>>::default();
        server.lock().unwrap().dialect = Some(self.dialect.clone().unwrap_or(Arc::new(Strict)));
        Machine::new(settings, &Connection::new(&server), &self.stored, "", 1, now).unwrap()
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Load(_, chunks) => self.written = chunks[0].rows.clone(),
            Action::Write(sets) => self.written = sets[0].inserts[0].clone(),
            Action::Append(pages) => self.pages.extend(pages),
            Action::Commit(checkpoint) => {
                self.states.extend(
                    checkpoint
                        .tables
                        .into_iter()
                        .map(|table| (table.number, table.state)),
                );
                (self.stored.stream, self.stored.tables) =
                    (checkpoint.stream, self.states.values().cloned().collect());
            }
            _ => {}
        }
    }
}

fn row(values: &str) -> Bytes {
    cells::encode(
        values
            .split(' ')
            .map(|value| Cell::from((value != "NULL").then_some(value.as_bytes()))),
    )
}

#[test]
fn changed_values_are_counted_under_source_names_until_a_reload() {
    let mut sink = Sink::live();
    assert_eq!(sink.written, row("NULL 1.0"));
    sink.rules = "date=replace,Notes.day=rename:date,Notes=rename-table:memos,blob=text".to_owned();
    let report = sink.insert("2024-02-30 2");
    assert_eq!(sink.written, row("NULL 2.0"));
    assert_eq!(
        (report.name.as_str(), report.state),
        ("shop.Notes", TableState::Live)
    );
    assert_eq!(
        (report.changed[0].column.as_str(), report.changed[0].count),
        ("day", 2)
    );

    sink.rules = "date=text".to_owned();
    assert_eq!(sink.send(Vec::new()).state, TableState::Loading);
    assert_eq!(sink.load("0000-00-00 1").changed, []);
    assert_eq!(sink.written, row("0000-00-00 1.0"));
}

#[test]
fn first_report_lacks_the_catalog_until_changed_rules_are_applied() {
    let mut sink = Sink::live();
    assert!(sink.start(Instant::now()).report().has_catalog);
    sink.rules = "date=text".to_owned();
    assert!(!sink.start(Instant::now()).report().has_catalog);
    assert_eq!(sink.send(Vec::new()).state, TableState::Loading);
}

#[test]
fn rejected_value_parks_its_table_until_the_advised_rule_is_added() {
    let mut sink = Sink::live();
    assert_eq!(sink.insert("2024-01-01 NaN").state, TableState::Parked);
    let report = sink.load("2024-01-01 NaN");
    assert_eq!(report.state, TableState::Parked);
    sink.rules = format!("{},{}", sink.rules, advised(&report.fix));
    assert_eq!(sink.load("2024-01-01 NaN").state, TableState::Live);
    assert_eq!(sink.written, row("2024-01-01 NaN"));
}

#[test]
fn another_fallback_reloads_a_table_only_if_a_stored_value_would_differ() {
    for (day, rules, state) in [
        ("2024-01-01", "", TableState::Live),
        ("2024-01-01", "date=null,float=replace", TableState::Live),
        ("0000-00-00", "date=null", TableState::Live),
        ("0000-00-00", "", TableState::Loading),
    ] {
        let mut sink = Sink::live();
        sink.source.refresh += 1;
        sink.send(vec![sink.catalog()]);
        assert_eq!(sink.load(&format!("{day} 1")).state, TableState::Live);

        sink.rules = rules.to_owned();
        assert_eq!(sink.send(Vec::new()).state, state, "{day} {rules}");
    }
}

#[test]
fn zero_date_parks_its_table_until_a_rule_allows_null() {
    let mut sink = Sink::live();
    sink.rules.clear();
    assert_eq!(sink.load("2024-01-01 1").state, TableState::Live);
    assert_eq!(sink.insert("0000-00-00 2").state, TableState::Parked);

    sink.rules = "date=null".to_owned();
    assert_eq!(sink.load("0000-00-00 2").state, TableState::Live);
    assert_eq!(sink.written, row("NULL 2.0"));
}

#[test]
fn added_column_needs_a_load_only_if_its_fill_is_rejected() {
    for (fill, state) in [
        ("0000-00-00", TableState::Live),
        ("infinity", TableState::Loading),
    ] {
        let mut sink = Sink::live();
        let mut column = sink.source.columns[0].clone();
        (column.id, column.name, column.fill) = (3, "until".to_owned(), Some(fill.into()));
        sink.source.columns.push(column);
        assert_eq!(sink.send(vec![sink.catalog()]).state, state);
    }
}

/// A target whose server, release and settings can change.
#[derive(Clone, Debug, Default)]
struct Changing {
    date_years: Option<(u32, u32)>,
    revision: u32,
    layout: TargetLayout,
}

impl Changing {
    fn shared(self) -> Option<Arc<dyn Dialect>> {
        Some(Arc::new(self))
    }

    fn revised() -> Option<Arc<dyn Dialect>> {
        let revised = Self {
            revision: 1,
            ..Self::default()
        };
        revised.shared()
    }
}

impl Dialect for Changing {
    fn is_native(&self, _: &str) -> bool {
        false
    }

    fn limits(&self) -> Limits {
        Limits {
            date_years: self.date_years,
            ..Limits::NONE
        }
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        Strict.table_name(schema, name)
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        Strict.column_identity(name)
    }

    fn adapt(&self, _: &mut Table, _: &str) -> Result<Vec<String>, Problem> {
        Ok(Vec::new())
    }

    fn refine(
        &self,
        _: &str,
        _: &Table,
        table: &mut Table,
        translation: &mut Translation,
    ) -> Result<(), Problem> {
        table.columns[0].is_nullable = translation.revision == 0;
        translation.keeps_expressions = true;
        translation.incomparable_columns = vec!["score".to_owned()];
        table.target_layout = Some(self.layout.clone());
        Ok(())
    }

    fn revision(&self) -> u32 {
        self.revision
    }
}

#[test]
fn other_years_reload_a_table_only_if_a_stored_value_could_differ() {
    let narrow = Some((1900, 2299));
    for (before, after, rules, state) in [
        (narrow, None, "", TableState::Live),
        (narrow, None, "date=null", TableState::Loading),
        (None, narrow, "", TableState::Loading),
    ] {
        let server = |date_years| {
            Changing {
                date_years,
                ..Changing::default()
            }
            .shared()
        };
        let mut sink = Sink::live_with(server(before), rules);
        sink.dialect = server(after);
        assert_eq!(sink.send(Vec::new()).state, state, "{before:?} {rules}");
    }
}

impl Sink {
    /// Returns a copy that revision 0 has created, and revision 1 runs.
    fn upgraded() -> Self {
        let mut sink = Self::live_with(Changing::default().shared(), "");
        sink.dialect = Changing::revised();
        assert_eq!(sink.restart_source(|_| {}).state, TableState::Live);
        sink
    }

    /// Whether the source's table has, or is going to have, the types of revision 1.
    fn has_new_types(&self) -> bool {
        let tables = self.stored.decode().unwrap().tables;
        let mut wanted = tables.iter().filter_map(|table| table.wanted.as_ref());
        !wanted.find(|table| table.id == self.source.id).unwrap().columns[0].is_nullable
    }

    /// Replaces the source's table with a new one.
    fn create_table(&mut self, name: &str) {
        self.source.id += 1;
        self.source.name = Some(Name::new("shop", name));
        self.send(vec![self.catalog()]);
    }
}

#[test]
fn only_a_new_copy_gets_a_new_revision_without_a_resync() {
    assert!(Sink::live_with(Changing::revised(), "").has_new_types());

    let mut sink = Sink::upgraded();
    sink.source.refresh += 1;
    sink.send(vec![sink.catalog()]);
    assert!(!sink.has_new_types(), "after unlogged changes");

    sink.source.generation += 1;
    sink.source.refresh += 1;
    sink.restart_source(|start| start.log = 1);
    assert!(!sink.has_new_types(), "after a lost log");

    sink.stored.stream = sink.stored.reset_stream(&[]).unwrap();
    sink.topic.clear();
    sink.restart_source(|start| start.resync = 7);
    assert!(!sink.has_new_types(), "after an offset reset");

    sink.create_table("Other");
    assert!(!sink.has_new_types(), "in a new table");
}

#[test]
fn a_resync_of_one_table_gives_only_it_and_its_successors_a_new_revision() {
    let mut sink = Sink::upgraded();
    sink.restart_source(|start| start.request = 1);
    sink.source.refresh += 1;
    sink.send(vec![sink.catalog()]);
    assert!(!sink.has_new_types(), "after another table's resync");

    sink.source.refresh += 1;
    assert_eq!(
        sink.restart_source(|start| start.request = 2).state,
        TableState::Loading
    );
    let visible = |sink: &Sink| sink.stored.decode().unwrap().tables[0].visible.clone().unwrap();
    assert!(visible(&sink).columns[0].is_nullable);
    assert_eq!(sink.load("2024-01-01 1").state, TableState::Live);
    assert!(!visible(&sink).columns[0].is_nullable);

    sink.create_table("Notes");
    assert!(sink.has_new_types());
    sink.create_table("Other");
    assert!(!sink.has_new_types());
}

#[test]
fn a_resync_of_all_tables_also_gives_later_ones_a_new_revision() {
    let mut sink = Sink::upgraded();
    sink.source.refresh += 1;
    sink.restart_source(|start| {
        start.resync = 1;
        start.request = 1;
    });
    assert!(sink.has_new_types());

    sink.stored.stream = sink.stored.reset_stream(&[]).unwrap();
    sink.topic.clear();
    sink.restart_source(|_| {});
    sink.create_table("Other");
    assert!(sink.has_new_types());
}

#[test]
fn another_sorting_key_reloads_a_table_but_history_does_not() {
    let mut target = Changing::default();
    let mut sink = Sink::live_with(target.clone().shared(), "");
    target.layout.keeps_history = true;
    sink.dialect = target.clone().shared();
    assert_eq!(sink.send(Vec::new()).state, TableState::Live);

    target.layout.order = vec![1];
    sink.dialect = target.shared();
    assert_eq!(sink.send(Vec::new()).state, TableState::Loading);
}

#[test]
fn a_dropped_partition_reloads_its_table_only_if_its_bounds_name_an_incomparable_column() {
    for (bounds, state) in [
        ("(day < '2020-01-01')", TableState::Live),
        ("(score = 1)", TableState::Loading),
    ] {
        let mut sink = Sink::live_with(Changing::default().shared(), "");
        let prune = Prune {
            table: 1,
            position: 100,
            predicate: bounds.to_owned(),
        };
        assert_eq!(sink.send(vec![Kind::Prune(prune)]).state, state, "{bounds}");
    }
}
