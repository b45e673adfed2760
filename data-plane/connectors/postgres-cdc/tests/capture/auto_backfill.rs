//! Tests `auto.backfill`: folds the records as a sink would, and compares the result with the tables.

mod cases;
mod inheritance;
mod recovery;
mod reloads;
mod settings;

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};
use tokio::time::Instant;
use towpath_cdc::requests::Requests;
use towpath_connect::{OffsetMap, SourceRecord};
use towpath_testkit::{Service, Services};

use self::cases::{CASES, Case, Expected, PLAIN};
use crate::support::{DEADLINE, Database, Task, connect, connector, to_json};

const SETTINGS: &[(&str, &str)] = &[
    ("auto.backfill", "true"),
    ("auto.backfill.interval.ms", "50"),
    ("skipped.operations", "none"),
    ("tombstones.on.delete", "false"),
    ("publication.autocreate.mode", "filtered"),
    ("publish.via.partition.root", "true"),
    ("event.converting.failure.handling.mode", "fail"),
    ("table.include.list", r".*\.(t|t_\d|u|mark)"),
];

/// What a sink has made of one topic.
#[derive(Default)]
struct Replica {
    rows: BTreeMap<String, Map<String, Json>>,
    reads: usize,
    truncations: usize,
}

struct Pipeline {
    database: Database,
    replicas: BTreeMap<String, Replica>,
    marks: usize,
}

impl Pipeline {
    async fn create(sql: &str) -> Self {
        Self::on(Services::require(&[Service::Postgres]).await.unwrap(), sql).await
    }

    async fn on(services: Services, sql: &str) -> Self {
        let mark = "CREATE TABLE public.mark (id int PRIMARY KEY); INSERT INTO public.mark VALUES (1)";
        let mut database = Database::on(services, &format!("{mark}; {sql}")).await;
        database.set(SETTINGS);
        Self {
            database,
            replicas: BTreeMap::new(),
            marks: 0,
        }
    }

    async fn start(&mut self, offset: Option<OffsetMap>) -> Task {
        let mut task = self.database.start(offset).await;
        let records = self.database.catch_up(&mut task).await;
        self.fold(&records);
        self.settle(&mut task).await;
        task
    }

    async fn validation_errors(&self) -> String {
        let config = &self.database.config;
        let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(config);
        connector().validate(config, &mut results).await;
        results.into_iter().flat_map(|result| result.errors).collect()
    }

    fn fold(&mut self, records: &[SourceRecord]) {
        for SourceRecord { record, .. } in records {
            let replica = self.replicas.entry(record.topic.to_string()).or_default();
            let (key, value) = (to_json(&record.key).to_string(), to_json(&record.value));
            replica.reads += usize::from(value["op"] == "r");
            if let Json::Object(after) = &value["after"] {
                let changed = after
                    .iter()
                    .filter(|(_, value)| *value != "__debezium_unavailable_value");
                let changed = changed.map(|(name, value)| (name.clone(), value.clone()));
                replica.rows.entry(key).or_default().extend(changed);
            } else if value["op"] == "d" {
                replica.rows.remove(&key);
            } else {
                replica.rows.clear();
                replica.truncations += 1;
            }
        }
    }

    /// Polls until a check has seen everything before now, and its backfills are complete.
    async fn settle(&mut self, task: &mut Task) {
        self.marks += 1;
        let column = format!("c{}", self.marks);
        self.database
            .sql(&format!("ALTER TABLE public.mark ADD {column} int"))
            .await;
        let has_column = |replica: &Replica| replica.rows.values().any(|row| row.contains_key(&column));
        while !self.replicas.get("db.public.mark").is_some_and(has_column) {
            self.fold(&task.take(1).await);
        }
        let records = self.database.catch_up(task).await;
        self.fold(&records);
        self.fold(&task.until_idle().await);
    }

    async fn poll_until(&mut self, task: &mut Task, is_reached: impl Fn(&Requests) -> bool) {
        let records = task
            .stream_until(|offset| is_reached(&Requests::from_offset(offset).unwrap()))
            .await;
        self.fold(&records);
    }

    /// Describes how the table's copy differs from it. A copy keeps dropped columns.
    async fn difference(&mut self, table: &str) -> Option<String> {
        let mut rows = self
            .database
            .sql(&format!("SELECT to_jsonb(t) FROM {table} t"))
            .await;
        let mut names = Vec::new();
        for text in &mut rows {
            let row: Map<String, Json> = serde_json::from_str(text).unwrap();
            names = row.keys().cloned().collect();
            *text = json!(row.values().collect::<Vec<_>>()).to_string();
        }
        let replica = self.replicas.entry(format!("db.{table}")).or_default();
        let values = |row: &Map<String, Json>| {
            json!(Vec::from_iter(names.iter().map(|name| row.get(name)))).to_string()
        };
        let mut copied: Vec<_> = replica.rows.values().map(values).collect();
        rows.sort();
        copied.sort();
        let shown = |rows: &[String]| format!("{:.300}", rows.join(" "));
        (rows != copied).then(|| {
            format!(
                "{table} has {}, but its copy has {}",
                shown(&rows),
                shown(&copied)
            )
        })
    }

    async fn with_cases() -> Self {
        let setup = |Case { name, table, .. }: &Case| {
            format!("CREATE SCHEMA {name}; SET search_path = {name}; {table}")
        };
        Self::create(&Vec::from_iter(CASES.iter().map(setup)).join("; ")).await
    }

    /// Runs one step of each case, and returns whether any case had that many.
    async fn run_step(&mut self, index: usize) -> bool {
        for case in CASES {
            if let Some(step) = case.steps.get(index) {
                self.database
                    .sql(&format!("SET search_path = {}", case.name))
                    .await;
                self.database.sql(step).await;
            }
        }
        CASES.iter().any(|case| index < case.steps.len())
    }

    async fn run_all_steps(&mut self) {
        let mut step = 0;
        while self.run_step(step).await {
            step += 1;
        }
    }

    fn reset_counts(&mut self) {
        for replica in self.replicas.values_mut() {
            (replica.reads, replica.truncations) = (0, 0);
        }
    }

    /// Also compares what the task did for the cases that `is_predictable` accepts.
    async fn assert_cases(&mut self, is_predictable: impl Fn(&Case) -> bool) {
        let mut failures = Vec::new();
        for case in CASES {
            failures.extend(self.difference(&format!("{}.t", case.name)).await);
            let replica = &self.replicas[&format!("db.{}.t", case.name)];
            let found = match (replica.truncations, replica.reads) {
                (_, 0) => Expected::Nothing,
                (0, 1) => Expected::OneRow,
                (0, _) => Expected::Backfill,
                _ => Expected::Reload,
            };
            if is_predictable(case) && found != case.expected {
                failures.push(format!(
                    "{} caused {found:?} instead of {:?}",
                    case.name, case.expected
                ));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

/// The text for the task's status, as the offset has it.
fn problem(task: &Task) -> Option<String> {
    let requests = Requests::from_offset(task.offset.as_ref()?).unwrap();
    towpath_testkit::cdc::missing_data(&requests.findings())
}

#[tokio::test]
async fn schema_changes_are_followed_while_streaming_and_in_a_replay() {
    let mut pipeline = Pipeline::with_cases().await;
    let mut task = pipeline.start(None).await;
    assert!(!pipeline.replicas.keys().any(|topic| topic.contains(".t_")));
    let first = task.offset.clone();
    pipeline.reset_counts();
    let mut step = 0;
    while pipeline.run_step(step).await {
        pipeline.settle(&mut task).await;
        step += 1;
    }
    pipeline.assert_cases(|_| true).await;
    drop(task);
    let task = pipeline.start(first).await;
    pipeline.assert_cases(|_| false).await;
    task.stop().await;
}

#[tokio::test]
async fn schema_changes_are_followed_after_a_stop() {
    let mut pipeline = Pipeline::with_cases().await;
    let task = pipeline.start(None).await;
    let offset = task.offset.clone();
    task.stop().await;
    pipeline.reset_counts();
    pipeline.run_all_steps().await;
    let task = pipeline.start(offset).await;
    // A task that was stopped reads more in these cases, because it cannot rule out a truncation or a replay.
    pipeline
        .assert_cases(|case| {
            ![
                "vacuum_partition",
                "vacuum_sparse",
                "vacuum_default",
                "longer_key",
            ]
            .contains(&case.name)
        })
        .await;
    task.stop().await;
}

#[tokio::test]
async fn schema_changes_are_followed_after_a_crash_without_an_offset() {
    let mut pipeline = Pipeline::with_cases().await;
    drop(pipeline.start(None).await);
    pipeline.run_all_steps().await;
    let task = pipeline.start(None).await;
    pipeline.assert_cases(|_| false).await;
    task.stop().await;
}

#[tokio::test]
async fn schema_changes_are_followed_by_a_resumed_snapshot() {
    let mut pipeline = Pipeline::with_cases().await;
    pipeline.database.set(&[("max.batch.size", "2")]);
    let mut task = pipeline.database.start(None).await;
    pipeline.fold(&task.take(80).await);
    let offset = task.offset.clone();
    assert!(offset.as_ref().unwrap().get("snapshot").is_some());
    task.stop().await;
    pipeline.run_all_steps().await;
    let task = pipeline.start(offset).await;
    pipeline.assert_cases(|_| false).await;
    task.stop().await;
}

#[tokio::test]
async fn column_can_be_renamed_before_the_snapshot_reaches_its_table() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    let mut task = pipeline.database.start(None).await;
    pipeline.database.sql("ALTER TABLE t RENAME v TO x").await;
    pipeline.fold(&task.take(4).await);
    pipeline.settle(&mut task).await;
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn rewrite_restarts_a_running_backfill() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    pipeline
        .database
        .set(&[("incremental.snapshot.chunk.size", "1"), ("max.batch.size", "1")]);
    let mut task = pipeline.start(None).await;
    pipeline.database.sql("ALTER TABLE t ADD x int DEFAULT 1").await;
    pipeline.fold(&task.take(2).await);
    pipeline
        .database
        .sql("ALTER TABLE t ALTER v TYPE int USING v + 1")
        .await;
    pipeline.settle(&mut task).await;
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn running_connector_takes_the_current_catalog_as_its_baseline() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    pipeline.database.set(&[("auto.backfill", "false")]);
    let mut task = pipeline.database.start(None).await;
    let records = pipeline.database.catch_up(&mut task).await;
    pipeline.fold(&records);
    pipeline.reset_counts();
    let offset = task.offset.clone();
    task.stop().await;
    pipeline.database.set(SETTINGS);
    let mut task = pipeline.start(offset).await;
    assert_eq!(pipeline.replicas["db.public.t"].reads, 0);
    pipeline.database.sql("ALTER TABLE t ADD x int DEFAULT 1").await;
    pipeline.settle(&mut task).await;
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn table_without_a_key_is_reported_and_stays_writable_until_it_is_reloaded() {
    let mut pipeline = Pipeline::create(&format!("{PLAIN}; CREATE TABLE u AS SELECT 1 AS id")).await;
    let errors = pipeline.validation_errors().await;
    assert!(
        errors.contains("public.u cannot be copied: it has no key"),
        "{errors}"
    );
    let mut task = pipeline.start(None).await;
    pipeline
        .database
        .sql("ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (4)")
        .await;
    pipeline.settle(&mut task).await;
    let text = problem(&task).unwrap();
    assert!(text.contains("public.t") && text.contains("public.u"), "{text}");
    assert!(text.contains("add a primary key"), "{text}");
    pipeline
        .database
        .sql("DELETE FROM t WHERE id = 1; UPDATE u SET id = 2")
        .await;
    pipeline
        .database
        .sql("ALTER TABLE t ADD PRIMARY KEY (id); ALTER TABLE u ADD PRIMARY KEY (id)")
        .await;
    pipeline.settle(&mut task).await;
    assert_eq!(problem(&task), None);
    assert_eq!(pipeline.difference("public.t").await, None);
    assert_eq!(pipeline.difference("public.u").await, None);
    task.stop().await;
}

#[tokio::test]
async fn locked_new_table_is_reported_and_does_not_stop_the_stream() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    let mut task = pipeline.start(None).await;
    pipeline
        .database
        .sql("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)")
        .await;
    let mut session = connect(&pipeline.database.config).await;
    session.query("BEGIN; LOCK u IN SHARE MODE").await.unwrap();
    pipeline.settle(&mut task).await;
    assert!(problem(&task).unwrap().contains("not in the publication"));
    session.query("COMMIT").await.unwrap();
    pipeline.settle(&mut task).await;
    assert_eq!(problem(&task), None);
    assert_eq!(pipeline.difference("public.u").await, None);
    task.stop().await;
}

#[tokio::test]
async fn unreadable_table_is_reloaded_once_it_is_readable_and_its_report_is_committed() {
    let mut pipeline = Pipeline::create(&format!(
        "{PLAIN}; CREATE PUBLICATION dbz_publication FOR ALL TABLES"
    ))
    .await;
    let database = &mut pipeline.database;
    let (role, password) = (database.name.clone(), database.services.postgres().password);
    let grant = format!("GRANT SELECT ON mark, t TO {role}");
    database
        .sql(&format!(
            "CREATE ROLE {role} LOGIN REPLICATION PASSWORD '{password}'; {grant}"
        ))
        .await;
    database.set(&[
        ("database.user", &role),
        ("publication.autocreate.mode", "disabled"),
    ]);
    let mut task = pipeline.start(None).await;
    pipeline
        .database
        .sql(&format!("REVOKE SELECT ON t FROM {role}"))
        .await;
    pipeline.settle(&mut task).await;
    pipeline
        .database
        .sql(&format!("DELETE FROM t WHERE id = 1; {grant}"))
        .await;
    pipeline.settle(&mut task).await;
    assert!(problem(&task).unwrap().contains("may not read"));
    task.commit(&task.offset.clone().unwrap()).await;
    pipeline.settle(&mut task).await;
    assert_eq!(problem(&task), None);
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn null_survives_a_not_null_constraint_that_is_not_valid() {
    let mut pipeline =
        Pipeline::create("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1)").await;
    if pipeline
        .database
        .sql("SELECT current_setting('server_version_num')::int < 180000")
        .await
        == ["t"]
    {
        return;
    }
    let mut task = pipeline.start(None).await;
    pipeline
        .database
        .sql("ALTER TABLE t ADD CONSTRAINT c NOT NULL v NOT VALID, ADD x int")
        .await;
    pipeline.settle(&mut task).await;
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn validation_rejects_tables_that_do_not_fit_into_an_offset() {
    let pipeline = Pipeline::create(
        "DO $$ BEGIN FOR n IN 1..220 LOOP EXECUTE format('CREATE SCHEMA s%s CREATE TABLE t (%s)', n, \
         (SELECT string_agg(format('\"C%s\" char(20)', c), ', ') FROM generate_series(1, 200) c)); END LOOP; END $$",
    )
    .await;
    let errors = pipeline.validation_errors().await;
    assert!(errors.contains("divide the tables"), "{errors}");
}

#[tokio::test]
async fn locked_table_with_a_generated_column_does_not_stop_the_others() {
    // The connector's own publication would have the values on PostgreSQL 18, and the task would not read the table.
    let generated =
        "ALTER TABLE t ADD x int GENERATED ALWAYS AS (v * 2) STORED; CREATE PUBLICATION dbz_publication";
    // Other tests' DDL resets the walsender's caches. It then announces the table again, and describing that needs a lock.
    let services = Services::private(&[Service::Postgres]).await.unwrap();
    let mut pipeline = Pipeline::on(services, &format!("{PLAIN}; {generated}")).await;
    let mut task = pipeline.start(None).await;
    pipeline.database.sql("UPDATE t SET v = v + 1").await;
    pipeline.settle(&mut task).await;
    let mut session = connect(&pipeline.database.config).await;
    session.query("BEGIN; LOCK t").await.unwrap();
    pipeline.settle(&mut task).await;
    session
        .query("UPDATE t SET v = v + 1; COMMIT; BEGIN; LOCK t")
        .await
        .unwrap();
    pipeline
        .poll_until(&mut task, |requests| requests.is_backfill_pending("public.t"))
        .await;
    pipeline.database.sql("INSERT INTO mark VALUES (2)").await;
    let records = pipeline.database.catch_up(&mut task).await;
    pipeline.fold(&records);
    assert_eq!(pipeline.difference("public.mark").await, None);
    session.query("COMMIT").await.unwrap();
    pipeline.settle(&mut task).await;
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn replay_clears_a_backfilled_column_that_was_dropped_and_added_again() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    let mut task = pipeline.start(None).await;
    let offset = task.offset.clone();
    pipeline.database.sql("ALTER TABLE t ADD x int DEFAULT 7").await;
    pipeline.settle(&mut task).await;
    drop(task);
    pipeline.database.sql("ALTER TABLE t DROP x").await;
    let mut task = pipeline.start(offset).await;
    pipeline.database.sql("ALTER TABLE t ADD x int").await;
    pipeline.settle(&mut task).await;
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
}

#[tokio::test]
async fn progress_shows_a_snapshot_from_the_start_until_the_backfills_have_ended() {
    let mut pipeline =
        Pipeline::create("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 7)")
            .await;
    pipeline.database.set(&[("max.batch.size", "2")]);
    let task = pipeline.start(None).await;
    let offset = task.offset.clone();
    task.stop().await;
    pipeline.database.sql("ALTER TABLE t ADD v int DEFAULT 1").await;

    let mut task = pipeline.database.start(offset).await;
    let (mut shown, deadline) = (Vec::new(), Instant::now() + DEADLINE);
    while let Some(progress) = task.metrics().progress().snapshot {
        assert!(Instant::now() < deadline, "{progress:?}");
        shown.push((progress.tables, progress.rows_done));
        pipeline.fold(&task.poll().await.unwrap());
    }
    assert!(
        shown.starts_with(&[(0, 0)]) && shown.contains(&(1, 4)),
        "{shown:?}"
    );
    assert_eq!(pipeline.difference("public.t").await, None);
    task.stop().await;
    pipeline.database.drop_slot().await;
}

#[tokio::test]
async fn validation_recommends_the_slot_only_if_it_exists() {
    let mut pipeline = Pipeline::create("").await;
    let config = pipeline.database.config.clone();
    let recommended = async || {
        let connector = connector();
        let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(&config);
        connector.validate(&config, &mut results).await;
        BTreeMap::from_iter(connector.recommended_values()).remove("slot.name")
    };
    assert_eq!(recommended().await, None);
    pipeline.database.start(None).await.stop().await;
    assert_eq!(recommended().await.unwrap(), [config.get("slot.name").unwrap()]);
    pipeline.database.drop_slot().await;
}
