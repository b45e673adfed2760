//! Calls the target directly, for what the conformance suite cannot show, such as the locks of other sessions.

use std::sync::atomic::{AtomicI64, Ordering};

use mysql_async::Conn;
use towpath_copy::sink::{
    Action, Alteration, Checkpoint, FaultKind, Jobs, Page, Pages, Place, Publication, Role, RowSet,
    TableFault, Target, TargetError,
};
use towpath_mysql_target::MySqlTarget;
use towpath_testkit::wait_until;

use super::*;

/// With these timeouts, a test fails if the target waits for a lock that the test never releases.
const LONG_WAITS: &str = "&sessionVariables=lock_wait_timeout=3600,innodb_lock_wait_timeout=3600";
const ROWS: &str = "SELECT GROUP_CONCAT(id, a ORDER BY id) FROM t1";
const NEW_ROWS: &str = "SELECT CONCAT((SELECT COUNT(*) FROM t1 WHERE a = 'new'), ' ', (SELECT COUNT(*) FROM t2 WHERE a = 'new'))";

fn place(number: u64, role: Role) -> Place {
    let definition = Arc::new(table(number, &format!("t{number}"), &["id int!", "a varchar(5)"]));
    Place {
        number,
        role,
        definition,
    }
}

/// The token never changes, so that only the named lock can fence a task.
fn transaction(actions: &[Action]) -> Vec<Action> {
    static NEXT_OFFSET: AtomicI64 = AtomicI64::new(0);
    let begin = Action::Begin {
        expected: 0,
        token: 0,
        engine: "mysql".to_owned(),
        origin: String::new(),
    };
    let commit = Action::Commit(Checkpoint {
        stream: Bytes::new(),
        offset: NEXT_OFFSET.fetch_add(1, Ordering::Relaxed),
        position: 0,
        time: 0,
        tables: Vec::new(),
        removed: Vec::new(),
        foldings: None,
    });
    [&[begin], actions, &[commit]].concat()
}

fn insert(number: u64, rows: &[&str]) -> Action {
    Action::Write(vec![RowSet {
        place: place(number, Role::Visible),
        is_tolerant: false,
        truncates: false,
        deletes: Vec::new(),
        transients: Vec::new(),
        updates: Vec::new(),
        inserts: rows.iter().map(|row| encode(&[row])).collect(),
        moves: Vec::new(),
    }])
}

fn alteration(number: u64, edit: impl Fn(&mut Table)) -> Alteration {
    let place = place(number, Role::Visible);
    let mut definition = place.definition.clone();
    edit(Arc::make_mut(&mut definition));
    Alteration { place, definition }
}

async fn commit(target: &mut MySqlTarget, actions: &[Action]) {
    target.execute(&transaction(actions)).await.unwrap();
}

async fn fault(target: &mut MySqlTarget, actions: &[Action]) -> TableFault {
    match target.execute(&transaction(actions)).await {
        Err(TargetError::Table(fault)) => fault,
        other => panic!("{other:?}"),
    }
}

async fn open(url: &str) -> MySqlTarget {
    let mut target = MySqlTarget::from_config("sink", &sink(url)).unwrap();
    target.open().await.unwrap();
    target
}

/// Loads one row, and returns the action that publishes it.
async fn stage(target: &mut MySqlTarget, number: u64, row: &str) -> [Action; 1] {
    stage_in(target, place(number, Role::Staging), row).await
}

async fn stage_in(target: &mut MySqlTarget, staging: Place, row: &str) -> [Action; 1] {
    let rows = LoadRows {
        count: 1,
        rows: encode(&[row]),
        ..LoadRows::default()
    };
    commit(
        target,
        &[
            Action::Create(staging.clone()),
            Action::Load(staging.clone(), vec![rows]),
        ],
    )
    .await;
    [Action::Publish(Publication {
        visible: Some(staging.definition.clone()),
        staging,
        is_inherited: false,
        source: Name::default(),
    })]
}

async fn with_two_tables(url: &str) -> MySqlTarget {
    let mut target = open(url).await;
    for number in [1, 2] {
        let publication = stage(&mut target, number, "1|a").await;
        commit(&mut target, &publication).await;
    }
    target
}

async fn lock(db: &MariaDb, sql: &str) -> Conn {
    let mut session = db.writer().await;
    session.query_drop(sql).await.unwrap();
    session
}

async fn until_running(db: &MariaDb, start: &str) {
    let find = || db.connection_where(|session| session.statement.starts_with(start));
    wait_until(start, DEADLINE, find).await.unwrap();
}

fn start(target: &mut MySqlTarget, actions: &[Action]) {
    target.start(&transaction(actions)[..=actions.len()]);
}

async fn until_ready(target: &mut MySqlTarget) {
    wait_until("the job", DEADLINE, || std::future::ready(target.is_ready()))
        .await
        .unwrap();
}

#[tokio::test]
async fn retries_and_inspections_do_not_wait_for_locks() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url_with(LONG_WAITS)).await;
    let retry = [Action::NoWait, insert(1, &["2|b"])];
    for sql in [
        "LOCK TABLES t1 WRITE",
        "LOCK TABLES t1 READ",
        "BEGIN; SELECT * FROM t1 FOR UPDATE",
    ] {
        let mut session = lock(&db, sql).await;
        assert_eq!(fault(&mut target, &retry).await.kind, FaultKind::Locked, "{sql}");
        session.query_drop("UNLOCK TABLES; COMMIT").await.unwrap();
    }
    commit(&mut target, &retry).await;

    let _session = lock(&db, "DELETE FROM t2; LOCK TABLES t1 WRITE").await;
    let places = [1, 2].map(|number| place(number, Role::Visible));
    let faults = target.inspect(&places).await.unwrap().faults;
    assert_eq!(Vec::from_iter(faults.iter().map(|fault| fault.number)), [2]);
}

#[tokio::test]
async fn migration_of_several_tables_leaves_no_mark_if_one_is_locked() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url()).await;
    let alterations = [1, 2].map(|number| alteration(number, |table| table.columns.push(typed(3, "b int"))));
    for number in [1, 2] {
        let mut reader = lock(&db, &format!("BEGIN; SELECT * FROM t{number}")).await;
        let fault = fault(&mut target, &[Action::Alter(alterations.to_vec())]).await;
        assert_eq!((fault.number, fault.kind), (number, FaultKind::Locked));
        assert_eq!(target.marks(), []);
        reader.query_drop("COMMIT").await.unwrap();
    }
}

#[tokio::test]
async fn other_tables_commit_during_a_blocked_merge() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url_with(LONG_WAITS)).await;
    let merge = stage(&mut target, 1, "1|new").await;
    let mut session = lock(&db, "BEGIN; SELECT * FROM t1 FOR UPDATE").await;
    start(&mut target, &merge);
    until_running(&db, "DELETE t").await;
    commit(&mut target, &[insert(2, &["2|b"])]).await;
    session.query_drop("COMMIT").await.unwrap();
    until_ready(&mut target).await;

    // These write the state table's other kinds of rows.
    stage(&mut target, 2, "1|a").await;
    commit(&mut target, &[Action::Drop(place(2, Role::Staging))]).await;
    target.inspect(&[place(2, Role::Visible)]).await.unwrap();
    assert_eq!(db.text(ROWS).await.unwrap(), "1a");
    target.finish(&transaction(&merge)).await.unwrap();
    assert_eq!(db.text(ROWS).await.unwrap(), "1new");
}

/// Loads `t1` with a wider column, and returns the actions that publish it together with a change of `t2`.
async fn stage_swap_with_rows(target: &mut MySqlTarget) -> [Action; 2] {
    let staging = Place {
        definition: Arc::new(table(1, "t1", &["id int!", "a text"])),
        ..place(1, Role::Staging)
    };
    let [publication] = stage_in(target, staging, "1|new").await;
    [publication, insert(2, &["2|new"])]
}

#[tokio::test]
async fn swap_appears_together_with_the_rows_of_its_transaction() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url()).await;
    let actions = stage_swap_with_rows(&mut target).await;

    let mut reader = lock(&db, "BEGIN; SELECT * FROM t1").await;
    let fault = fault(&mut target, &actions).await;
    assert_eq!((fault.number, fault.kind), (1, FaultKind::Locked));
    assert_eq!(db.text(NEW_ROWS).await.unwrap(), "0 0");
    reader.query_drop("COMMIT").await.unwrap();

    let actions = transaction(&actions);
    let (writes, commit) = actions.split_at(3);
    target.execute(writes).await.unwrap();
    assert_eq!(db.text(NEW_ROWS).await.unwrap(), "0 0");

    let mut snapshot = lock(&db, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    let read_until_changed = async {
        loop {
            let seen: String = reader.query_first(NEW_ROWS).await.unwrap().unwrap();
            if seen != "0 0" {
                return seen;
            }
        }
    };
    let (outcome, seen) = tokio::join!(target.execute(commit), read_until_changed);
    outcome.unwrap();
    assert_eq!(seen, "1 1");
    let error = snapshot.query_drop(NEW_ROWS).await.unwrap_err();
    assert!(error.to_string().contains("1412"), "{error}");
}

#[tokio::test]
async fn committed_swap_is_resumed_without_a_reload() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url()).await;
    let actions = transaction(&stage_swap_with_rows(&mut target).await);
    let (writes, commit) = actions.split_at(3);
    target.execute(writes).await.unwrap();

    // A reader of the staging table makes its rebuild fail, which follows the commit.
    let staging = "SELECT table_name FROM information_schema.tables \
        WHERE table_schema = DATABASE() AND table_name LIKE '\\_towpath%\\_1'";
    let staging = db.text(staging).await.unwrap();
    let mut reader = lock(&db, &format!("BEGIN; SELECT * FROM {staging}")).await;
    let outcome = target.execute(commit).await;
    assert!(
        matches!(&outcome, Err(TargetError::Target(error)) if error.kind() == ErrorKind::Retriable),
        "{outcome:?}"
    );
    reader.query_drop("COMMIT").await.unwrap();

    target.open().await.unwrap();
    assert_eq!(db.text(NEW_ROWS).await.unwrap(), "1 1");
    assert_eq!(target.marks(), []);
    let places = [1, 2].map(|number| place(number, Role::Visible));
    assert_eq!(target.inspect(&places).await.unwrap().faults, []);
}

#[tokio::test]
async fn only_an_index_that_blocks_no_write_is_built_online() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url()).await;
    let built = "SELECT COUNT(*) FROM information_schema.statistics \
        WHERE table_schema = DATABASE() AND index_name = 'by_a'";

    for (method, is_online) in [("fulltext", false), ("btree", true)] {
        let added = Index {
            method: method.to_owned(),
            ..index("by_a", 2, "")
        };
        let actions = transaction(&[Action::Alter(vec![alteration(1, |table| {
            table.indexes.push(added.clone());
        })])]);
        target.start_online(&actions[..2]);
        until_ready(&mut target).await;
        assert_eq!(db.number(built).await, Some(is_online.into()));

        let outcome = target.finish(&actions).await;
        if is_online {
            outcome.unwrap();
        } else {
            assert!(matches!(outcome, Err(TargetError::Table(fault)) if fault.kind == FaultKind::Rejected));
        }
    }
}

#[tokio::test]
async fn successor_ends_a_merge_and_keeps_its_load() {
    let db = MariaDb::create().await;
    let mut stale = with_two_tables(&db.url_with(LONG_WAITS)).await;
    let merge = stage(&mut stale, 1, "1|new").await;
    start(&mut stale, &merge);
    until_ready(&mut stale).await;

    let mut target = open(&db.url_with(LONG_WAITS)).await;
    assert_eq!(target.marks(), []);
    commit(&mut target, &[insert(1, &["2|b"])]).await;
    stale.finish(&transaction(&merge)).await.unwrap_err();
    assert_eq!(db.text(ROWS).await.unwrap(), "1a,2b");
    commit(&mut target, &merge).await;
    assert_eq!(db.text(ROWS).await.unwrap(), "1new");
}

#[tokio::test]
async fn index_that_outlives_its_task_causes_no_reload() {
    let db = MariaDb::create().await;
    let mut stale = with_two_tables(&db.url_with(LONG_WAITS)).await;
    let is_old = "SELECT create_time < NOW() - INTERVAL 1 SECOND FROM information_schema.tables \
                  WHERE table_schema = DATABASE() AND table_name = 't1'";
    wait_until("a later second", DEADLINE, || async {
        db.number(is_old).await == Some(1)
    })
    .await
    .unwrap();
    let indexing = [Action::Alter(vec![alteration(1, |table| {
        table.indexes.push(index("by_a", 2, ""));
    })])];

    // Stop the job between building the index and storing the table's new creation time.
    let mut reader = lock(&db, "BEGIN; SELECT * FROM t1").await;
    start(&mut stale, &indexing);
    until_running(&db, "ALTER TABLE").await;
    let mut session = lock(&db, "BEGIN; SELECT * FROM _towpath_sink FOR UPDATE").await;
    reader.query_drop("COMMIT").await.unwrap();
    until_running(&db, "REPLACE").await;
    let mut target = open(&db.url_with(LONG_WAITS)).await;
    session.query_drop("COMMIT").await.unwrap();

    assert_eq!(target.marks(), []);
    commit(&mut target, &indexing).await;
    assert_eq!(names(&db, "index_name", "statistics").await, "by_a,primary");
}

#[tokio::test]
async fn user_with_one_connection_merges_on_it() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    let db = MariaDb::create_on(&services).await;
    let sql = format!(
        "CREATE USER sink IDENTIFIED BY 'secret' WITH MAX_USER_CONNECTIONS 1; GRANT ALL ON {}.* TO sink",
        db.name
    );
    services
        .tool(mysql_service(), &["mysql", "-e", &sql])
        .await
        .unwrap();
    let mut target = with_two_tables(&db.url().replace("user=app", "user=sink")).await;
    let merge = stage(&mut target, 1, "1|new").await;
    start(&mut target, &merge);
    until_ready(&mut target).await;
    target.finish(&transaction(&merge)).await.unwrap();
    assert_eq!(db.text(ROWS).await.unwrap(), "1new");
}

#[tokio::test]
async fn state_of_the_previous_release_gets_a_journal_that_ddl_cannot_trim() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url()).await;
    let journal = db.text("SHOW TABLES LIKE '_towpath_journal%'").await.unwrap();
    db.run(&format!("DROP TABLE {journal}")).await;
    target.open().await.unwrap();
    let pages = vec![Page {
        journal: 1,
        offset: 0,
        bytes: (0..=u8::MAX).collect(),
    }];
    commit(&mut target, &[Action::Append(pages.clone())]).await;

    let actions = [
        Action::Trim(None),
        Action::Create(place(1, Role::Staging)),
        insert(1, &["1|a"]),
    ];
    assert_eq!(fault(&mut target, &actions).await.kind, FaultKind::Collision);
    let all = Pages {
        journal: 1,
        offsets: 0..1,
    };
    assert_eq!(target.read_journal(&all).await.unwrap(), pages);
}

#[tokio::test]
async fn rejection_names_its_row() {
    let db = MariaDb::create().await;
    let mut target = with_two_tables(&db.url()).await;
    db.run("ALTER TABLE t1 ADD CHECK (a <> 'bad')").await;
    for rows in [&["2|b", "3|too long", "4|d"][..], &["3|bad"]] {
        let reason = fault(&mut target, &[insert(1, rows)]).await.problem.reason;
        assert!(reason.ends_with("in the row with id = \"3\""), "{reason}");
    }
}
