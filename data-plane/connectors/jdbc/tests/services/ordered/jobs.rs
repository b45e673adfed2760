//! The PostgreSQL target's jobs and journal. These tests call the target directly, to control when a job ends.

use towpath_connect::FindingKind;
use towpath_copy::sink::{
    Action, Alteration, Checkpoint, Deletion, FaultKind, Jobs, Page, Pages, Place, Publication, Role, RowSet,
    Target, TargetError,
};
use towpath_postgres_target::PostgresTarget;

use super::*;

/// Counts this database's sessions that wait for the test's session.
const BLOCKED: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
    AND backend_type = 'client backend' AND pg_backend_pid() = ANY(pg_blocking_pids(pid))";

/// Opens a target that waits for locks without limit.
async fn open(db: &Postgres) -> PostgresTarget {
    let config = config_at(&db.url_with("&options=-c%20lock_timeout=0"), "sink");
    let mut target = PostgresTarget::from_config("sink", &config).unwrap();
    target.open().await.unwrap();
    target
}

pub(super) fn transaction(actions: &[Action]) -> Vec<Action> {
    let begin = Action::Begin {
        expected: 0,
        token: 0,
        engine: "postgresql".to_owned(),
        origin: "origin".to_owned(),
    };
    let commit = Action::Commit(Checkpoint {
        stream: Bytes::new(),
        offset: 0,
        position: 0,
        time: 0,
        tables: Vec::new(),
        removed: Vec::new(),
        foldings: None,
    });
    [&[begin], actions, &[commit]].concat()
}

pub(super) async fn commit(target: &mut PostgresTarget, actions: &[Action]) {
    target.execute(&transaction(actions)).await.unwrap();
}

pub(super) fn place(table: &Table, role: Role) -> Place {
    Place {
        number: table.id,
        role,
        definition: table.clone().into(),
    }
}

/// Returns a `Create`, a `Load` and an `Index`.
fn stage(table: &Table, rows: &[&str]) -> [Action; 3] {
    let staging = place(table, Role::Staging);
    let load = LoadRows {
        count: u32::try_from(rows.len()).unwrap(),
        rows: encode(rows),
        may_repeat_keys: true,
        ..LoadRows::default()
    };
    [
        Action::Create(staging.clone()),
        Action::Load(staging.clone(), vec![load]),
        Action::Index {
            staging,
            is_reload: false,
            may_repeat_keys: true,
        },
    ]
}

fn publish(table: &Table, visible: Option<&Table>) -> Action {
    Action::Publish(Publication {
        staging: place(table, Role::Staging),
        visible: visible.cloned().map(Arc::new),
        is_inherited: false,
        source: table.name.clone().unwrap(),
    })
}

async fn load(target: &mut PostgresTarget, table: &Table, rows: &[&str]) {
    commit(target, &stage(table, rows)).await;
    commit(target, &[publish(table, None)]).await;
}

/// Starts a job, and returns the actions that finish it.
fn start(target: &mut PostgresTarget, action: Action) -> Vec<Action> {
    let actions = transaction(&[action]);
    target.start(&actions[..2]);
    actions
}

async fn wait_until(mut is_reached: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + DEADLINE;
    while !is_reached().await {
        assert!(Instant::now() < end);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn wait_for_blocked(db: &Postgres, count: usize) {
    wait_until(async || {
        db.run("SELECT pg_stat_clear_snapshot()").await;
        query(db, BLOCKED).await == format!("({count})")
    })
    .await;
}

async fn finish(target: &mut PostgresTarget, actions: &[Action]) {
    wait_until(async || target.is_ready()).await;
    target.finish(actions).await.unwrap();
}

/// Starts a merge into `t` that waits for the open transaction of `db`.
async fn start_blocked_merge(db: &Postgres) -> (PostgresTarget, Vec<Action>) {
    let mut target = open(db).await;
    let table = keyed(1, "t", &["id int4!", "a text"]);
    load(&mut target, &table, &["1|old"]).await;
    commit(&mut target, &stage(&table, &["1|new"])).await;
    db.run("BEGIN; LOCK t IN SHARE MODE").await;
    let merge = start(&mut target, publish(&table, Some(&table)));
    wait_for_blocked(db, 1).await;
    (target, merge)
}

#[tokio::test]
async fn blocked_or_unfinished_merge_delays_no_other_table() {
    let db = Postgres::create().await;
    let (mut target, merge) = start_blocked_merge(&db).await;
    let mut other = keyed(2, "u", &["id public.mood!"]);
    other.types = vec![enumeration(1, "mood", &[(1, "a")])];
    load(&mut target, &other, &["a"]).await;
    assert!(!target.is_ready());

    db.run("COMMIT").await;
    wait_until(async || target.is_ready()).await;
    commit(&mut target, &[Action::Drop(place(&other, Role::Visible))]).await;
    target.inspect(&[]).await.unwrap();
    assert_eq!(query(&db, "SELECT a, to_regtype('mood') FROM t").await, "(old,)");
    finish(&mut target, &merge).await;
    assert_eq!(query(&db, "TABLE t").await, "(1,new)");
}

#[tokio::test]
async fn blocked_job_ends_when_it_is_succeeded_cancelled_or_dropped() {
    let db = Postgres::create().await;
    let (mut stale, merge) = start_blocked_merge(&db).await;
    let mut target = open(&db).await;
    wait_for_blocked(&db, 0).await;
    wait_until(async || stale.is_ready()).await;
    stale.finish(&merge).await.unwrap_err();

    target.start(&merge[..2]);
    wait_for_blocked(&db, 1).await;
    target.cancel().await;
    wait_for_blocked(&db, 0).await;

    // PostgreSQL 13 notices a closed connection only after the statement.
    if query(&db, "SELECT current_setting('server_version_num')::int >= 140000").await == "(t)" {
        target.start(&merge[..2]);
        wait_for_blocked(&db, 1).await;
        drop(target);
        wait_for_blocked(&db, 0).await;
    }
    assert_eq!(query(&db, "TABLE t").await, "(1,old)");
}

#[tokio::test]
async fn job_is_done_inline_without_a_second_connection() {
    let db = Postgres::create().await;
    let mut target = open(&db).await;
    db.run(&format!("ALTER DATABASE {} CONNECTION LIMIT 1", db.name))
        .await;
    let table = keyed(1, "t", &["id int4!"]);
    let [staging @ .., index] = stage(&table, &["1", "1"]);
    commit(&mut target, &staging).await;
    let actions = start(&mut target, index);
    finish(&mut target, &actions).await;
    commit(&mut target, &[publish(&table, None)]).await;
    assert_eq!(query(&db, "TABLE t").await, "(1)");
}

#[tokio::test]
async fn first_connection_repeats_no_index_build_of_a_job() {
    let db = Postgres::create().await;
    db.run(
        "CREATE SEQUENCE calls; CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS \
         $$BEGIN PERFORM nextval('public.calls'), pg_sleep(1 - sign(n)); RETURN 1 / n; END$$",
    )
    .await;
    let calls = "SELECT last_value FROM calls";
    let mut target = open(&db).await;
    let mut table = keyed(1, "t", &["id int4!"]);
    table.indexes.push(index("good", 0, "public.slow(id)"));
    table.indexes.push(index("bad", 0, "public.slow(id - 1)"));
    let [staging @ .., indexing] = stage(&table, &["1"]);
    commit(&mut target, &staging).await;
    let actions = start(&mut target, indexing);
    finish(&mut target, &actions).await;
    commit(&mut target, &[publish(&table, None)]).await;
    let visible = place(&table, Role::Visible);
    let inspection = target.inspect(std::slice::from_ref(&visible)).await.unwrap();
    assert!(inspection.findings[0].message.contains("\"bad\" is missing"));
    assert_eq!(query(&db, calls).await, "(2)");

    table.indexes[1] = index("good", 0, "public.slow(id + 1)");
    table.indexes[2] = index("renamed", 0, "public.slow(id)");
    let alteration = Alteration {
        place: visible,
        definition: table.into(),
    };
    let actions = start(&mut target, Action::Alter(vec![alteration]));
    wait_until(async || target.is_ready()).await;
    assert_eq!(query(&db, calls).await, "(3)");
    finish(&mut target, &actions).await;
    assert_eq!(query(&db, calls).await, "(3)");
    let indexes = "SELECT indexname, indexdef ~ '[+]' FROM pg_indexes WHERE tablename = 't'";
    assert_eq!(query(&db, indexes).await, "(good,t) (renamed,f) (t_pkey,f)");
}

/// Starts an online job, and returns the actions that finish it.
fn start_online(target: &mut PostgresTarget, action: Action) -> Vec<Action> {
    let actions = transaction(&[action]);
    target.start_online(&actions[..2]);
    actions
}

fn alter(old: &Table, new: &Table) -> Action {
    Action::Alter(vec![Alteration {
        place: place(old, Role::Visible),
        definition: new.clone().into(),
    }])
}

fn insert(table: &Table, role: Role, row: &str) -> Action {
    Action::Write(vec![RowSet {
        place: place(table, role),
        is_tolerant: false,
        truncates: false,
        deletes: Vec::new(),
        transients: Vec::new(),
        updates: Vec::new(),
        inserts: vec![encode(&[row])],
        moves: Vec::new(),
    }])
}

#[tokio::test]
async fn online_publication_keeps_views_grants_and_added_columns() {
    let db = Postgres::create().await;
    let mut target = open(&db).await;
    let mut table = keyed(1, "t", &["id numeric!", "part int4!", "a text"]);
    table.key.push(2);
    table.indexes[0].parts.push(IndexPart {
        column: 2,
        ..IndexPart::default()
    });
    load(
        &mut target,
        &table,
        &["1|1|same", "1|2|old", "2.0|1|respelled", "3|1|extra"],
    )
    .await;
    db.run("CREATE VIEW v AS TABLE t; GRANT SELECT ON t TO PUBLIC")
        .await;
    db.run("ALTER TABLE t ADD note text; UPDATE t SET note = 'mine'")
        .await;
    commit(
        &mut target,
        &stage(
            &table,
            &["1|1|same", "1|2|new", "2.00|1|respelled", "4|1|missing"],
        ),
    )
    .await;

    let actions = start_online(&mut target, publish(&table, Some(&table)));
    commit(
        &mut target,
        &[Role::Visible, Role::Staging].map(|role| insert(&table, role, "5|1|later")),
    )
    .await;
    finish(&mut target, &actions).await;

    let rows = "(1,1,same) (1,2,new) (2.00,1,respelled) (4,1,missing) (5,1,later)";
    assert_eq!(query(&db, "TABLE v").await, rows);
    let kept = "SELECT count(note), has_table_privilege('public', 't', 'SELECT') FROM t";
    assert_eq!(query(&db, kept).await, "(3,t)");
}

#[tokio::test]
async fn online_index_build_blocks_no_write_and_leaves_no_invalid_index() {
    const INDEXES: &str =
        "SELECT indisvalid, count(*) FROM pg_index WHERE indrelid = 't'::regclass GROUP BY 1";
    let db = Postgres::create().await;
    let mut target = open(&db).await;
    let old = keyed(1, "t", &["id int4!"]);
    let mut new = old.clone();
    new.indexes
        .extend([index("good", 0, "id + 1"), index("bad", 0, "1 / (id - 1)")]);
    load(&mut target, &old, &["1"]).await;

    // The build waits for this snapshot. It is interrupted twice: an inspection and then a job must clean up.
    for (row, is_inspected) in [("2", true), ("3", false)] {
        db.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
        start_online(&mut target, alter(&old, &new));
        wait_for_blocked(&db, 1).await;
        commit(&mut target, &[insert(&old, Role::Visible, row)]).await;
        target.cancel().await;
        wait_for_blocked(&db, 0).await;
        db.run("COMMIT").await;
        assert_eq!(query(&db, INDEXES).await, "(f,1) (t,1)");

        if is_inspected {
            target.inspect(&[place(&old, Role::Visible)]).await.unwrap();
            assert_eq!(query(&db, INDEXES).await, "(t,1)");
        }
    }

    let actions = start_online(&mut target, alter(&old, &new));
    finish(&mut target, &actions).await;
    assert_eq!(query(&db, INDEXES).await, "(t,2)");
    assert_eq!(
        query(&db, "SELECT to_regclass('good'), count(*) FROM t").await,
        "(good,3)"
    );
}

#[tokio::test]
async fn inspection_names_the_transaction_that_delays_an_online_index_build() {
    let db = Postgres::create().await;
    let mut target = open(&db).await;
    let old = keyed(1, "t", &["id int4!"]);
    let mut new = old.clone();
    new.indexes.push(index("good", 0, "id + 1"));
    load(&mut target, &old, &["1"]).await;
    let analyst = db.as_user("postgres").await;
    analyst
        .run("SET application_name = analyst; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await;

    let actions = start_online(&mut target, alter(&old, &new));
    let mut findings = Vec::new();
    wait_until(async || {
        findings = target.inspect(&[]).await.unwrap().findings;
        !findings.is_empty()
    })
    .await;
    assert!(findings[0].message.contains("analyst"), "{findings:?}");

    db.as_user("postgres").await.run(advice(&findings[0].fix)).await;
    finish(&mut target, &actions).await;
    assert_eq!(query(&db, "SELECT to_regclass('good')").await, "(good)");
}

#[tokio::test]
async fn health_stays_degraded_while_a_failed_job_is_repeated() {
    let db = Postgres::create().await;
    let admin = db.as_user("postgres").await;
    // The first build loses its connection, and the second waits for the test's lock.
    admin
        .run(
            "CREATE SEQUENCE builds; CREATE FUNCTION fail() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS \
             $$BEGIN IF nextval('public.builds') = 1 THEN PERFORM pg_terminate_backend(pg_backend_pid()); END IF; \
             PERFORM pg_advisory_xact_lock(1); END$$; \
             CREATE EVENT TRIGGER fail ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION fail(); \
             SELECT pg_advisory_lock(1)",
        )
        .await;
    let mut config = config_at(&db.url_with("&options=-c%20lock_timeout=0"), "sink");
    config.insert("copy.job.min.rows", "1");
    let table = keyed(1, "t", &["id int4!"]);
    let mut stream = Stream::start(&config, &[&table]).await;
    let is_degraded = |stream: &Stream| {
        let mut findings = stream.task.findings().into_iter();
        findings.any(|finding| finding.kind == FindingKind::Unavailable)
    };

    stream.stage(&table, &["1"]).await;
    wait_until(async || {
        stream.deliver().await;
        query(&admin, "SELECT last_value FROM builds").await == "(2)"
    })
    .await;
    stream.commit().await;
    assert!(is_degraded(&stream));

    admin.run("SELECT pg_advisory_unlock(1)").await;
    wait_until(async || {
        stream.deliver().await;
        stream.report(&table).state == TableState::Live
    })
    .await;
    assert!(!is_degraded(&stream));
}

#[tokio::test]
async fn retried_alteration_waits_for_its_lock_while_other_tables_commit() {
    let db = Postgres::create().await;
    let mut target = open(&db).await;
    let old = keyed(1, "t", &["id int4!"]);
    let other = keyed(2, "u", &["id int4!"]);
    for table in [&old, &other] {
        load(&mut target, table, &["1"]).await;
    }

    db.run("BEGIN; TABLE t").await;
    let actions = transaction(&[
        Action::NoWait,
        alter(&old, &keyed(1, "t", &["id int4!", "a text"])),
    ]);
    target.start(&actions[..3]);
    wait_for_blocked(&db, 1).await;
    commit(&mut target, &[insert(&other, Role::Visible, "2")]).await;
    db.run("COMMIT").await;

    finish(&mut target, &actions).await;
    assert_eq!(query(&db, "TABLE t").await, "(1,)");
}

#[tokio::test]
async fn changes_that_collide_only_when_merged_need_no_reload() {
    let db = Postgres::create().await;
    let table = keyed(1, "t", &["id int4!", "a text"]);
    let mut stream = Stream::start(&config(&db, "sink"), &[&table]).await;
    stream.load(&table, &["1|x", "2|y"]).await;
    db.run("CREATE UNIQUE INDEX ON t (a)").await;

    stream
        .change(&table, &["~1|spare", "~2|x", "~1|y"])
        .follow(&table)
        .await;

    assert_eq!(query(&db, "TABLE t").await, "(1,y) (2,x)");
}

#[tokio::test]
async fn retries_and_inspections_do_not_wait_for_a_lock() {
    let db = Postgres::create().await;
    let mut target = open(&db).await;
    let mut table = keyed(1, "t", &["id int4!"]);
    table.indexes.push(index("broken", 0, "missing(id)"));
    load(&mut target, &table, &["1"]).await;
    db.run("BEGIN; LOCK t").await;
    let visible = place(&table, Role::Visible);
    let retry = transaction(&[Action::NoWait, Action::Drop(visible.clone())]);
    let error = target.execute(&retry).await.unwrap_err();
    assert!(matches!(error, TargetError::Table(fault) if fault.kind == FaultKind::Locked));
    assert_eq!(target.inspect(&[visible]).await.unwrap().faults, []);
}

#[tokio::test]
async fn keys_that_only_collide_are_neither_deleted_nor_merged() {
    let db = Postgres::create().await;
    // Removing a repeated key from a published table requires a replica identity.
    db.as_user("postgres")
        .await
        .run("CREATE PUBLICATION onward FOR ALL TABLES")
        .await;
    let mut target = open(&db).await;
    let table = keyed(1, "t", &["id numeric!"]);
    let colliding = transaction(&stage(&table, &["1.0", "1.00"]));
    let error = target.execute(&colliding).await.unwrap_err();
    assert!(matches!(error, TargetError::Table(fault) if fault.kind == FaultKind::Diverged));

    load(&mut target, &table, &["1.0", "1.0", "2"]).await;
    let deletes = ["1.00", "2", "3"].map(|key| Deletion {
        key: encode(&[key]),
        count: 1,
    });
    let set = RowSet {
        place: place(&table, Role::Visible),
        is_tolerant: true,
        truncates: false,
        deletes: deletes.into(),
        transients: Vec::new(),
        updates: Vec::new(),
        inserts: Vec::new(),
        moves: Vec::new(),
    };
    commit(&mut target, &[Action::Write(vec![set])]).await;
    assert_eq!(query(&db, "TABLE t").await, "(1.0)");
}

#[tokio::test]
async fn state_without_a_journal_gains_one_that_a_reset_empties() {
    let db = Postgres::create().await;
    let config = config(&db, "sink");
    let table = keyed(1, "t", &["id int4!"]);
    Stream::start(&config, &[&table]).await.load(&table, &["1"]).await;
    db.run("DROP TABLE _towpath_sink.journal").await;
    connector(CONFLUENT).alter_offsets(&config, &[]).await.unwrap();

    let mut target = open(&db).await;
    db.run("INSERT INTO _towpath_sink.journal VALUES (1, 2, 'page')")
        .await;
    let all = Pages {
        journal: 1,
        offsets: 0..u64::MAX,
    };
    let page = Page {
        journal: 1,
        offset: 2,
        bytes: "page".into(),
    };
    assert_eq!(target.read_journal(&all).await.unwrap(), [page]);
    connector(CONFLUENT).alter_offsets(&config, &[]).await.unwrap();
    assert_eq!(target.read_journal(&all).await.unwrap(), []);
}
