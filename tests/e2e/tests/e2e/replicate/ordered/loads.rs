//! Interruptions that must cause no reload. The test edits a row of the copy, which a reload would overwrite.

use towpath_testkit::{Service, Services, wait_until_eq};

use super::{Pipeline, TIMEOUT};

const TABLES: &str = "CREATE TABLE visits (id int PRIMARY KEY); CREATE TABLE orders (id int PRIMARY KEY, note text); \
    INSERT INTO orders SELECT n, repeat(md5(n::text), 20) FROM generate_series(1, 10000) n";
/// At this rate, the load would take over five minutes.
const SLOW_LOAD: &str = "--source-config=byte.rate.limit=20000 --source-config=copy.record.max.bytes=16000 \
    --source-config=copy.scan.min.bytes=0 --sink-config=copy.job.min.rows=1";
const STAGING_TABLE: &str = "SELECT attrelid::regclass FROM pg_attribute \
    WHERE attname = 'note' AND attrelid::regclass::text LIKE '%towpath%'";
const OTHER_ROWS: &str = "SELECT count(*), sum(hashtext(t::text)) FROM orders t WHERE id <> 1";
const EDITED_ROW: &str = "SELECT note FROM orders WHERE id = 1";
const LOCK: &str = "BEGIN; LOCK orders IN SHARE MODE; SELECT pg_sleep(600)";
const LOCK_HOLDER: &str = "pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";

#[tokio::test(flavor = "multi_thread")]
async fn killed_load_resumes_and_locked_table_catches_up() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let mut pipeline = Pipeline::prepare(&services, Vec::new(), TABLES).await;

    kill_during_load(&mut pipeline).await;
    pipeline.await_rows(OTHER_ROWS).await;
    assert_eq!(
        pipeline.copy.sql(EDITED_ROW).await,
        "edited\n",
        "the load started over"
    );

    tokio::join!(pipeline.copy.sql(LOCK), write_and_unlock(&pipeline));
    pipeline.await_rows(OTHER_ROWS).await;
    assert_eq!(
        pipeline.copy.sql(EDITED_ROW).await,
        "edited\n",
        "the lock caused a reload"
    );
    pipeline.finish().await;
}

async fn kill_during_load(pipeline: &mut Pipeline<'_>) {
    let Pipeline { name, from, copy, .. } = &*pipeline;
    let command = format!(
        "replicate {name} --from {from} --to {} --ordered {SLOW_LOAD}",
        copy.url()
    );
    pipeline.kcctl(&Vec::from_iter(command.split(' '))).await;
    let edit = || async {
        let table = copy.sql(STAGING_TABLE).await;
        copy.sql(&format!(
            "UPDATE {table} SET note = 'edited' WHERE id = 1 RETURNING id"
        ))
        .await
    };
    wait_until_eq("the first loaded row", TIMEOUT, "1\n".to_owned(), edit)
        .await
        .unwrap();
    for worker in 0..2 {
        pipeline.cluster.lose_worker(worker);
    }
    let changes =
        "DELETE FROM orders WHERE id IN (2, 9002); UPDATE orders SET id = -id WHERE id IN (3, 9003)";
    pipeline.source.run(changes).await;
    pipeline.cluster.start_worker(0).await;
    pipeline
        .kcctl(&[
            "patch",
            "connector",
            &pipeline.source_name,
            "--remove",
            "byte.rate.limit",
        ])
        .await;
}

async fn write_and_unlock(pipeline: &Pipeline<'_>) {
    let Pipeline { source, copy, .. } = pipeline;
    let holders = format!("SELECT count(*) FROM {LOCK_HOLDER}");
    wait_until_eq("the lock", TIMEOUT, "1\n".to_owned(), || copy.sql(&holders))
        .await
        .unwrap();
    source.run("DELETE FROM orders WHERE id = 4").await;
    pipeline.await_parked("public.orders").await;
    source.run("INSERT INTO orders VALUES (4, 'again')").await;
    source.run("INSERT INTO visits VALUES (1)").await;
    pipeline.await_rows("TABLE visits").await;
    copy.run(&format!("SELECT pg_cancel_backend(pid) FROM {LOCK_HOLDER}"))
        .await;
}
