//! Sorting keys, partitions and TTL.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use towpath_copy::messages::{LoadRows, Name};
use towpath_copy::sink::{Action, Deletion, FaultKind, Move, Place, Publication, Role, RowSet, Target};

use crate::database::Database;
use crate::driver::{Driver, ORDERS, fault, row, with_time};

/// Each row's `n` and `body`, by ID.
type Model = BTreeMap<u32, (String, String)>;

/// Returns one random change, and applies it to `model`.
fn change(driver: &Driver, model: &mut Model, random: &mut SmallRng) -> RowSet {
    let [id, other] = [(); 2].map(|()| random.random_range(0..12));
    let n = ["NULL", "0", "1", "2"][random.random_range(0..4)].to_owned();
    let body = format!("b{}", random.random_range(0..3));
    driver.set(|set| match (model.remove(&id), random.random_range(0..4)) {
        (Some(_), 0) => set.deletes.push(Deletion {
            key: row(&id.to_string()),
            count: 1,
        }),
        (Some((_, kept)), 1) if other != id && !model.contains_key(&other) => {
            set.moves.push(Move {
                key: row(&id.to_string()),
                row: row(&format!("{other},{n},=")),
            });
            model.insert(other, (n, kept));
        }
        (Some((_, kept)), 2) => {
            set.updates.push(row(&format!("{id},{n},=")));
            model.insert(id, (n, kept));
        }
        _ => {
            set.updates.push(row(&format!("{id},{n},{body}")));
            model.insert(id, (n, body));
        }
    })
}

#[tokio::test]
async fn each_row_appears_once_whichever_columns_change() {
    let layouts = [
        "ORDER BY n",
        "PARTITION BY n",
        "ORDER BY body, id PARTITION BY n KEEP HISTORY",
    ];
    for (seed, layout) in (0..).zip(layouts) {
        let database = Database::new(&format!("moves{seed}")).await;
        let mut driver = Driver::with_rows(&database.with_layout(layout), &[]).await;
        let mut random = SmallRng::seed_from_u64(seed);
        let mut model = Model::new();
        for step in 0..15 {
            let sets = (0..8).map(|_| change(&driver, &mut model, &mut random)).collect();
            driver.commit(Action::Write(sets)).await.unwrap();
            if step % 5 == 4 {
                database.sql("OPTIMIZE TABLE $storage.orders FINAL").await;
            }

            let lines = model
                .iter()
                .map(|(id, (n, body))| format!("{id}\t{n}\t{body}").replace("NULL", r"\N"));
            assert_eq!(
                database.sql(ORDERS).await,
                Vec::from_iter(lines).join("\n"),
                "{layout}, step {step}"
            );
            let count = model.values().filter(|(n, _)| n == "1").count();
            assert_eq!(
                database
                    .sql("SELECT count() FROM $views.orders WHERE n = 1")
                    .await,
                count.to_string()
            );
        }
        assert_eq!(driver.findings().await, "");
    }
}

#[tokio::test]
async fn a_replay_removes_the_position_that_an_interrupted_insert_wrote() {
    let database = Database::new("replayed_move").await;
    let config = database.with_layout("ORDER BY n");
    let mut driver = Driver::with_rows(&config, &[]).await;
    driver.begin(driver.insert(&["1,1,a"])).await.unwrap();

    let mut driver = Driver::open(&config).await;
    assert_eq!(driver.target.marks(), []);
    driver.commit(driver.insert(&["1,2,a"])).await.unwrap();
    assert_eq!(database.sql(ORDERS).await, "1\t2\ta");
}

#[tokio::test]
async fn a_key_that_two_scans_have_read_is_kept_once() {
    let database = Database::new("repeated").await;
    let mut driver = Driver::open(&database.with_layout("ORDER BY n")).await;
    let staging = Place {
        role: Role::Staging,
        ..driver.place.clone()
    };
    driver.commit(Action::Create(staging.clone())).await.unwrap();
    for rows in [["1,5,a", "2,0,b"], ["1,3,a", "3,0,c"]] {
        let chunk = LoadRows {
            count: 2,
            rows: rows.iter().flat_map(|text| row(text)).collect(),
            may_repeat_keys: true,
            ..LoadRows::default()
        };
        driver
            .commit(Action::Load(staging.clone(), vec![chunk]))
            .await
            .unwrap();
    }

    let index = Action::Index {
        staging: staging.clone(),
        is_reload: false,
        may_repeat_keys: true,
    };
    driver.commit(index).await.unwrap();
    let publication = Publication {
        staging,
        visible: None,
        is_inherited: false,
        source: Name::default(),
    };
    driver.commit(Action::Publish(publication)).await.unwrap();
    assert_eq!(database.sql(ORDERS).await, "1\t3\ta\n2\t0\tb\n3\t0\tc");
}

#[tokio::test]
async fn a_keyless_table_can_have_a_layout() {
    let database = Database::new("keyless_layout").await;
    let config = database.with_layout("ORDER BY body PARTITION BY n");
    let mut driver = Driver::open_with(&config, |table| table.key.clear()).await;
    driver.load(&["1,5,a", "1,5,a", "2,NULL,b"]).await.unwrap();
    for deleted in ["1,5,a", "2,NULL,b"] {
        driver.commit(driver.delete(deleted)).await.unwrap();
    }
    assert_eq!(database.sql(ORDERS).await, "1\t5\ta");
}

#[tokio::test]
async fn a_query_for_one_day_reads_under_two_percent_after_scattered_updates() {
    const ROWS: u64 = 2_000_000;
    for (name, layout) in [
        ("sorted", "ORDER BY at"),
        ("monthly", "ORDER BY at PARTITION BY toYYYYMM(at)"),
    ] {
        let database = Database::new(name).await;
        let mut driver = Driver::open_with(&database.with_layout(layout), with_time).await;
        driver.load(&["0,2025-01-01 00:00:00,a"]).await.unwrap();
        let fill = format!(
            "INSERT INTO $storage.orders SELECT number, toDateTime('2025-01-01', 'UTC') + intDiv(number * 365 * 86400, {ROWS}), \
             'a', (SELECT max(_version) FROM $storage.orders), 0 FROM numbers(1, {ROWS} - 1)"
        );
        database.sql(&fill).await;
        let day = "SELECT countIf(body = 'a'), count() FROM $views.orders WHERE at >= '2025-06-10' AND at < '2025-06-11'";
        assert_eq!(database.sql(day).await, "5479\t5479");

        // Each update moves its row to the tenth of some month.
        database.sql("SYSTEM STOP MERGES $storage.orders").await;
        let update = |n: u64| row(&format!("{},2025-{:02}-10 12:00:00,b", n * 200, n % 10 + 1));
        let set = driver.set(|set| set.updates = (0..10_000).map(update).collect());
        driver.commit(Action::Write(vec![set])).await.unwrap();

        assert_eq!(database.sql(day).await, "5452\t6452");
        let read = database.rows_read(day).await;
        assert!(read < ROWS / 50, "{layout}: {read}");
        assert_eq!(
            database.sql("SELECT count() FROM $views.orders").await,
            ROWS.to_string()
        );
        database.clear().await;
    }
}

#[tokio::test]
async fn expired_rows_disappear_and_return_with_a_newer_time() {
    let database = Database::new("ttl").await;
    let config = database.with_layout("TTL at + INTERVAL 1 YEAR");
    let mut driver = Driver::open_with(&config, with_time).await;
    let ids = "SELECT groupArray(id) FROM (SELECT id FROM $views.orders ORDER BY id)";
    driver.load(&["1,2000-01-01 00:00:00,a"]).await.unwrap();
    database.sql("OPTIMIZE TABLE $storage.orders FINAL").await;
    assert_eq!(database.sql("SELECT count() FROM $storage.orders").await, "0");
    assert_eq!(driver.findings().await, "");

    let rows = ["1,2200-01-01 00:00:00,a", "2,NULL,b", "3,2200-01-01 00:00:00,c"];
    driver.commit(driver.put(&rows)).await.unwrap();
    assert_eq!(database.sql(ids).await, "[1,2,3]");
    driver
        .commit(driver.put(&["3,2001-01-01 00:00:00,="]))
        .await
        .unwrap();
    database.sql("OPTIMIZE TABLE $storage.orders FINAL").await;
    driver
        .commit(driver.put(&["3,2002-01-01 00:00:00,="]))
        .await
        .unwrap();
    assert_eq!(database.sql(ids).await, "[1,2]");

    // The unchanged value has expired with its row, so only a reload can bring the row back.
    let outcome = driver.commit(driver.put(&["3,2200-01-01 00:00:00,="])).await;
    assert_eq!(fault(outcome).kind, FaultKind::Diverged);
}

const AGE: &str = "toDateTime(assumeNotNull(at)) + toIntervalYear(10)";

#[tokio::test]
async fn an_added_ttl_that_deletes_rows_parks_a_reload_until_it_is_replaced_or_removed() {
    let database = Database::new("added_ttl").await;
    let mut driver = Driver::open_with(&database.config(), with_time).await;
    driver.load(&[]).await.unwrap();
    let add = format!("ALTER TABLE $storage.orders MODIFY TTL {AGE}");

    database.sql(&add).await;
    let findings = driver.findings().await;
    assert!(findings.contains("deleted rows can reappear"), "{findings}");
    let truncation = Action::Write(vec![driver.set(|set| set.truncates = true)]);
    assert_eq!(fault(driver.commit(truncation).await).kind, FaultKind::Rejected);
    let problem = fault(driver.load(&[]).await).problem;
    assert!(problem.reason.contains(AGE), "{problem:?}");
    database
        .sql(problem.fix.split_once("ClickHouse: ").unwrap().1)
        .await;
    driver.load(&[]).await.unwrap();
    assert_eq!(driver.findings().await, "");

    database.sql(&add).await;
    let mut driver = Driver::open_with(&database.with_layout("TTL at + 10 YEAR"), with_time).await;
    driver.load(&[]).await.unwrap();
    assert_eq!(driver.findings().await, "");
}

#[tokio::test]
async fn ttls_of_columns_and_for_recompression_survive_a_reload() {
    let database = Database::new("carried_ttl").await;
    let mut driver = Driver::open_with(&database.config(), with_time).await;
    driver.load(&[]).await.unwrap();
    let ttls = [
        format!("{AGE} RECOMPRESS CODEC(ZSTD(9))"),
        format!("`body` Nullable(String) TTL {AGE}"),
    ];
    let add = format!(
        "ALTER TABLE $storage.orders MODIFY COLUMN {}, MODIFY TTL {}",
        ttls[1], ttls[0]
    );
    database.sql(&add).await;

    let mut driver = Driver::open_with(&database.with_layout("TTL at + 50 YEAR"), with_time).await;
    driver.load(&["1,2000-01-01 00:00:00,expired"]).await.unwrap();
    assert_eq!(driver.findings().await, "");
    let definition = database.sql("SHOW CREATE $storage.orders FORMAT TSVRaw").await;
    for ttl in [&ttls[0], &ttls[1], "least("] {
        assert!(definition.contains(ttl), "{definition}");
    }
    database.sql("OPTIMIZE TABLE $storage.orders FINAL").await;
    assert_eq!(database.sql("SELECT id, body FROM $views.orders").await, "1\t\\N");

    // A column of the sorting key cannot have a TTL.
    let mut driver = Driver::open_with(&database.with_layout("ORDER BY body"), with_time).await;
    let fault = fault(driver.load(&[]).await);
    assert_eq!(fault.kind, FaultKind::Rejected);
    database
        .sql(fault.problem.fix.split_once("run in ClickHouse: ").unwrap().1)
        .await;
    driver.load(&[]).await.unwrap();
}
