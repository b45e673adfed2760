//! A small source database whose stream runs through the sink's state machine into a real search engine.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::ConfigMap;
use towpath_connect::copy::{LoadState, TableState};
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{
    Batch, Catalog, Change, Column, Commit, ForeignKey, LoadBegin, LoadEnd, LoadRows, Name, Operation, Start,
    Table, Transaction, Type, TypeKind,
};
use towpath_copy::record;
use towpath_copy::sink::{Action, Machine, Settings, Step, Target, TargetError};
use towpath_search_target::SearchTarget;
use towpath_testkit::process_tag;

pub(crate) struct Blog {
    pub(crate) config: ConfigMap,
    pub(crate) prefix: String,
    pub(crate) activities: Arc<Mutex<Vec<String>>>,
    /// The findings of the last inspection.
    pub(crate) notices: String,
    url: String,
    http: reqwest::Client,
    /// A table's ID is its position.
    tables: Vec<Table>,
    rows: Vec<Vec<String>>,
    records: Vec<Bytes>,
    delivered: i64,
    position: u64,
    now: Instant,
    sink: Option<(SearchTarget, Machine)>,
}

impl Blog {
    /// Each table is `NAME COLUMN...`. A `*` marks a key column, and columns that end with `id` are integers.
    pub(crate) fn new(url: &str, name: &str, tables: &[&str]) -> Self {
        let prefix = format!("embed-{}-{name}-", process_tag());
        let config = [
            ("name", "sink"),
            ("connection.url", url),
            ("copy.index.prefix", &prefix),
            ("copy.default.schema", "blog"),
            ("connection.timeout.ms", "120000"),
            ("read.timeout.ms", "120000"),
        ];
        let mut blog = Self {
            config: ConfigMap::from_iter(config),
            prefix,
            activities: Arc::default(),
            notices: String::new(),
            url: url.to_owned(),
            http: towpath_testkit::http::client(),
            tables: (0..).zip(tables).map(|(id, text)| table(id, text)).collect(),
            rows: vec![Vec::new(); tables.len()],
            records: Vec::new(),
            delivered: 0,
            position: 1,
            now: Instant::now(),
            sink: None,
        };
        let start = Start {
            engine: "postgresql".to_owned(),
            origin: "blog".to_owned(),
            ..Start::default()
        };
        let catalog = Catalog {
            tables: blog.tables.clone(),
            is_complete: true,
            ..Catalog::default()
        };
        blog.send(vec![Kind::Start(start), Kind::Catalog(catalog)]);
        blog
    }

    /// Commits changes such as `tags +1,a`, `tags -1,a`, `tags 1,a>2,b` and `tags truncate`. An empty value is null,
    /// and `;` stands for a comma.
    pub(crate) fn commit(&mut self, changes: &[impl AsRef<str>]) {
        let changes = changes.iter().map(|text| self.change(text.as_ref())).collect();
        let transaction = Transaction {
            skipped_tables: Vec::new(),
            position: self.position,
            id: self.position,
            changes,
        };
        self.send(vec![Kind::Transaction(transaction)]);
    }

    pub(crate) async fn apply(&mut self, changes: &[&str]) {
        self.commit(changes);
        self.settle().await;
    }

    pub(crate) async fn alter(&mut self, name: &str, alter: impl FnOnce(&mut Table, &mut Vec<String>)) {
        let at = self.find(name);
        alter(&mut self.tables[at], &mut self.rows[at]);
        let tables = vec![self.tables[at].clone()];
        self.send(vec![Kind::Catalog(Catalog {
            position: self.position,
            tables,
            ..Catalog::default()
        })]);
        self.settle().await;
    }

    /// Repeats an old catalog with a foreign key from the child's second column, as a source does after an upgrade.
    pub(crate) async fn replay_with_foreign_key(&mut self, child: &str, parent: &str) {
        let at = self.find(child);
        self.tables[at].foreign_keys.push(ForeignKey {
            column: 2,
            parent: Some(Name::new("blog", parent)),
            parent_column: "id".to_owned(),
            ..ForeignKey::default()
        });
        let tables = self.tables.clone();
        self.send(vec![Kind::Catalog(Catalog {
            tables,
            ..Catalog::default()
        })]);
        self.settle().await;
    }

    /// Stops copying a table, as after `--remove-tables`.
    pub(crate) async fn release(&mut self, name: &str) {
        let released = vec![self.tables[self.find(name)].id];
        self.send(vec![Kind::Catalog(Catalog {
            position: self.position,
            released,
            ..Catalog::default()
        })]);
        self.settle().await;
    }

    /// Sets the content of the index template for "articles", or with null, deletes the template.
    pub(crate) async fn template(&self, content: Json) {
        let path = format!("/_index_template/{}", self.prefix);
        let patterns = [format!("{}articles*", self.prefix)];
        let body = json!({ "index_patterns": patterns, "priority": 500, "template": content });
        if content.is_null() {
            self.request("DELETE", &path, None).await;
        } else {
            self.request("PUT", &path, Some(body)).await;
        }
    }

    /// Returns the sorted documents that a wildcard search finds, as text.
    pub(crate) async fn documents(&self, wildcards: &str) -> Vec<String> {
        self.request("POST", "*/_refresh?expand_wildcards=all", None)
            .await;
        let path = format!("*/_search?size=100&_source_excludes=_towpath&expand_wildcards={wildcards}");
        let found = self.request("GET", &path, None).await;
        let hits = found["hits"]["hits"].as_array().unwrap().iter();
        let rows = hits.filter(|hit| !hit["_index"].as_str().unwrap().ends_with("towpath-sink"));
        let values = rows.map(|hit| {
            let values = hit["_source"].as_object().unwrap().values();
            let mut values = Vec::from_iter(values.map(|value| value.to_string().replace('"', "")));
            values.sort();
            values.join(" ")
        });
        let mut documents = Vec::from_iter(values);
        documents.sort();
        documents
    }

    /// Restarts the sink with these rules.
    pub(crate) async fn embed(&mut self, rules: &str) {
        self.restart_with("copy.embed", rules).await;
    }

    pub(crate) async fn restart_with(&mut self, key: &str, value: &str) {
        self.config.insert(key, value);
        self.sink = None;
        self.settle().await;
    }

    /// Runs the sink, and answers its requests for loads, until no table is loading.
    pub(crate) async fn settle(&mut self) {
        for _ in 0..20 {
            self.run(|_| false).await;
            let tables = self.sink.as_mut().unwrap().1.report().tables;
            if tables
                .iter()
                .all(|table| table.state != TableState::Loading && table.load == LoadState::None)
            {
                return;
            }
            for table in tables.iter().filter(|table| table.load == LoadState::Wanted) {
                self.load(table.id);
            }
        }
        panic!("tables are still loading: {}", self.findings());
    }

    /// Runs the sink until its retries have ended all problems.
    pub(crate) async fn recover(&mut self) {
        for _ in 0..20 {
            self.settle().await;
            let findings = self.sink.as_ref().unwrap().1.findings();
            if findings
                .iter()
                .all(|finding| finding.message.contains("was reloaded"))
            {
                return;
            }
        }
        panic!("{}", self.findings());
    }

    /// Has the sink write the waiting changes to their own tables, and die before it updates embedded rows.
    pub(crate) async fn crash(&mut self) {
        self.run(|action| matches!(action, Action::Commit(_))).await;
    }

    pub(crate) fn findings(&self) -> String {
        let findings = self.sink.as_ref().unwrap().1.findings();
        findings.into_iter().map(|finding| finding.message).collect()
    }

    /// Returns a member of each hit, such as `/_version`, in the order of the IDs.
    pub(crate) async fn hits(&self, table: &str, pointer: &str) -> Json {
        self.request("POST", &format!("{table}/_refresh"), None).await;
        let found = self
            .request("GET", &format!("{table}/_search?version=true"), None)
            .await;
        let mut hits = found["hits"]["hits"].as_array().unwrap().clone();
        hits.sort_by_key(|hit| hit["_id"].to_string());
        hits.iter()
            .map(|hit| hit.pointer(pointer).cloned().unwrap_or(json!("absent")))
            .collect()
    }

    /// Asserts a field's value in each article.
    pub(crate) async fn assert_field(&self, field: &str, expected: Json) {
        let found = self.hits("articles", &format!("/_source/{field}")).await;
        assert_eq!(found, expected, "{field}; {}", self.findings());
    }

    pub(crate) async fn count(&self, query: Json) -> Json {
        self.request("POST", "articles/_refresh", None).await;
        self.request("POST", "articles/_count", Some(json!({ "query": query })))
            .await["count"]
            .clone()
    }

    /// A path without a leading slash follows the index prefix.
    pub(crate) async fn request(&self, method: &str, path: &str, body: Option<Json>) -> Json {
        let path = path
            .strip_prefix('/')
            .map_or(format!("{}{path}", self.prefix), str::to_owned);
        let mut request = self
            .http
            .request(method.parse().unwrap(), format!("{}/{path}", self.url));
        if let Some(body) = body {
            request = request.json(&body);
        }
        let answer: Json = request.send().await.unwrap().json().await.unwrap();
        assert!(answer["error"].is_null(), "{method} {path}: {answer}");
        answer
    }

    pub(crate) async fn remove(self) {
        let indexes = self.request("GET", "*/_alias?expand_wildcards=all", None).await;
        let names = Vec::from_iter(indexes.as_object().unwrap().keys().cloned()).join(",");
        self.request("DELETE", &format!("/{names}"), None).await;
    }

    fn find(&self, name: &str) -> usize {
        self.tables
            .iter()
            .position(|table| table.name.as_ref().unwrap().name == name)
            .unwrap()
    }

    fn change(&mut self, text: &str) -> Change {
        let (name, change) = text.split_once(' ').unwrap();
        let at = self.find(name);
        let rows = &mut self.rows[at];
        let (operation, old, new) = match (change.split_at(1), change.split_once('>')) {
            (("+", new), _) => (Operation::Insert, None, Some(new)),
            (("-", old), _) => (Operation::Delete, Some(old), None),
            (_, Some((old, new))) => (Operation::Update, Some(old), Some(new)),
            _ => {
                rows.clear();
                (Operation::Truncate, None, None)
            }
        };
        if let Some(old) = old {
            rows.remove(rows.iter().position(|row| row == old).unwrap());
        }
        rows.extend(new.map(str::to_owned));
        Change {
            operation: operation.into(),
            layout: at.try_into().unwrap(),
            old: old.map(encode),
            new: new.map(encode).unwrap_or_default(),
            ..Change::default()
        }
    }

    fn load(&mut self, table: u64) {
        let at = usize::try_from(table).unwrap();
        let begin = LoadBegin {
            layout: Some(self.tables[at].layout()),
            ..LoadBegin::default()
        };
        let rows = LoadRows {
            table,
            count: self.rows[at].len().try_into().unwrap(),
            rows: self.rows[at].iter().flat_map(|row| encode(row)).collect(),
            ..LoadRows::default()
        };
        let end = LoadEnd {
            table,
            ..LoadEnd::default()
        };
        self.send(vec![
            Kind::LoadBegin(begin),
            Kind::LoadRows(rows),
            Kind::LoadEnd(end),
        ]);
    }

    fn send(&mut self, entries: Vec<Kind>) {
        let batch = Batch {
            layouts: self.tables.iter().map(Table::layout).collect(),
            entries: entries.into_iter().map(Into::into).collect(),
            commit: Some(Commit {
                position: self.position,
                ..Commit::default()
            }),
            ..Batch::default()
        };
        self.position += 1;
        self.records
            .extend(record::encode(1, self.records.len() as u64, &batch, 1 << 20));
    }

    async fn connect(&mut self) -> (SearchTarget, Machine) {
        let mut target = SearchTarget::from_config("sink", &self.config).unwrap();
        let stored = target.open().await.unwrap();
        let activities = Arc::clone(&self.activities);
        target.set_progress_reporter(Box::new(move |text| activities.lock().unwrap().push(text)));
        let settings = Settings::from_config(&self.config).unwrap();
        let machine = Machine::new(settings, &target, &stored, "", stored.token + 1, self.now).unwrap();
        self.delivered = machine.offset();
        (target, machine)
    }

    async fn run(&mut self, dies_before: fn(&Action) -> bool) {
        let (mut target, mut machine) = match self.sink.take() {
            Some(sink) => sink,
            None => self.connect().await,
        };
        self.now += Duration::from_secs(1);
        let records = (0..).zip(self.records.iter().cloned());
        machine.receive(records.filter(|(offset, _)| *offset >= self.delivered).collect());
        self.delivered = self.records.len().try_into().unwrap();
        while let Some(step) = machine.step(self.now).unwrap() {
            match step {
                Step::Execute(actions) => {
                    if let Some(end) = actions.iter().position(dies_before) {
                        return target.execute(&actions[..end]).await.unwrap();
                    }
                    let outcome = target.execute(&actions).await.map_err(|error| match error {
                        TargetError::Table(fault) => fault,
                        other => panic!("{other:?}"),
                    });
                    machine.executed(outcome, target.marks(), self.now).unwrap();
                }
                Step::Read(pages) => machine
                    .read_pages(target.read_journal(&pages).await.unwrap())
                    .unwrap(),
                Step::Inspect(tables) => {
                    let inspection = target.inspect(&tables).await.unwrap();
                    machine.inspected(&inspection.faults, self.now);
                    self.notices = inspection.findings.iter().map(ToString::to_string).collect();
                }
                Step::Seek(offset) => self.delivered = offset,
                other => panic!("{other:?}"),
            }
        }
        self.sink = Some((target, machine));
    }
}

fn table(id: u64, text: &str) -> Table {
    let (name, columns) = text.split_once(' ').unwrap();
    let mut table = Table {
        id,
        name: Some(Name::new("blog", name)),
        ..Table::default()
    };
    for (id, name) in (1..).zip(columns.split(' ')) {
        let kind = if name.ends_with("id") {
            TypeKind::Int64
        } else if name == "vector" {
            TypeKind::Json
        } else {
            TypeKind::Text
        };
        table.key.extend(name.starts_with('*').then_some(id));
        table.columns.push(Column {
            id,
            name: name.trim_start_matches('*').to_owned(),
            r#type: Some(Type {
                kind: kind.into(),
                ..Type::default()
            }),
            ..Column::default()
        });
    }
    table
}

fn encode(row: &str) -> Bytes {
    let values = Vec::from_iter(row.split(',').map(|value| value.replace(';', ",")));
    cells::encode(
        values
            .iter()
            .map(|value| Cell::from((!value.is_empty()).then_some(value.as_bytes()))),
    )
}
