//! A PostgreSQL database copied to ClickHouse with the least privileges, from the checks to the removal.

use base64::prelude::{BASE64_STANDARD, Engine};
use towpath_testkit::http::{Mock, Request, self_signed};
use towpath_testkit::{Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::replicate::advice::{advised, await_verdict, fails};
use crate::replicate::{NO_COMMITS, Postgres, TIMEOUT, succeeds};

const TABLES: &str =
    "CREATE TABLE orders (id int PRIMARY KEY, total numeric(8, 2), paid timestamptz, note text);
    ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
    INSERT INTO orders VALUES (1, 1.50, NULL, repeat('x', 9000)), (2, 2, now(), NULL);
    CREATE TABLE visits (page text, score float8, tags int[]);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    INSERT INTO visits VALUES ('a', 'NaN', '{1}'), ('a', 'NaN', '{1}'), ('hidden', 0, NULL)";
const CHANGES: &str = "UPDATE orders SET id = 3 WHERE id = 1;
    DELETE FROM orders WHERE id = 2;
    DELETE FROM visits WHERE ctid = '(0,1)';
    ALTER TABLE orders ADD state text NOT NULL DEFAULT 'open'";

#[tokio::test(flavor = "multi_thread")]
async fn clickhouse_copy_follows_changes_is_verified_and_can_be_adopted() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::ClickHouse])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "analytics").await;
    source.run(TABLES).await;
    let name = source.name.as_str();
    let database = format!("limited_{name}");
    let from = source.url();
    let server = services
        .clickhouse_url()
        .replace("http://", "clickhouse://limited:secret@");
    let [forbidden, to] = [name, &database].map(|database| format!("{server}/{database}"));
    let condition = "--where=visits: page = 'a'";
    let replicate = |to| {
        [
            "replicate",
            name,
            "--ordered",
            "--wait",
            condition,
            "--from",
            &from,
            "--to",
            to,
        ]
    };
    let clickhouse = async |sql: &str| services.tool(Service::ClickHouse, &[sql]).await.unwrap();

    let refusal = fails(&cluster, &replicate(&forbidden)).await;
    assert!(refusal.contains("GRANT SELECT, INSERT"), "{refusal}");
    succeeds(&cluster, &replicate(&to)).await;
    source.run(CHANGES).await;
    let query = format!("SELECT * REPLACE length(note) AS note FROM {database}.orders, {database}.visits");
    let expected = "3\t1.5\t\\N\t9000\topen\ta\tnan\t[1]\n";
    wait_until_eq("the changes", TIMEOUT, expected.to_owned(), || clickhouse(&query))
        .await
        .unwrap();
    succeeds(&cluster, &["verify", name]).await;
    await_verdict(&cluster, &format!("{name}-sink"), "healthy").await;

    let storage = format!("`{database}_towpath_{name}-sink`.orders");
    clickhouse(&format!(
        "ALTER TABLE {storage} UPDATE total = 7 WHERE true SETTINGS mutations_sync = 1"
    ))
    .await;
    let differences = fails(&cluster, &["verify", name]).await;
    assert!(differences.contains("total"), "{differences}");

    let delete = ["delete", "pipeline", name, "--yes"];
    let (stdout, stderr) = succeeds(&cluster, &delete).await;
    assert!((stdout + &stderr).contains(&format!("*_towpath_{name}-sink")));
    succeeds(&cluster, &[&replicate(&to)[..], &["--adopt"]].concat()).await;
    assert_eq!(clickhouse(&query).await, expected);
    succeeds(&cluster, &delete).await;
}

const EVENTS: &str =
    "CREATE TABLE events (id int, at timestamptz NOT NULL, price numeric, PRIMARY KEY (id, at))
        PARTITION BY RANGE (at);
    CREATE TABLE events_old PARTITION OF events FOR VALUES FROM (MINVALUE) TO ('2020-01-01 00:00+00');
    CREATE TABLE events_new PARTITION OF events FOR VALUES FROM ('2020-01-01 00:00+00') TO (MAXVALUE);
    INSERT INTO events VALUES (1, '2019-06-01', 1), (2, '2021-06-01', 19.994);
    CREATE TABLE sessions (id int PRIMARY KEY, seen timestamptz NOT NULL);
    INSERT INTO sessions VALUES (1, now()), (2, now()), (3, '2001-01-01')";
/// The first transaction has rows that exist only within it.
const EVENT_CHANGES: [&str; 2] = [
    "INSERT INTO events VALUES (3, '2022-01-01', 3); UPDATE events SET price = 4 WHERE id = 3;
    DELETE FROM events WHERE id = 3; INSERT INTO events VALUES (3, '2022-01-01', 5);
    UPDATE sessions SET seen = '2002-01-01' WHERE id = 2; UPDATE sessions SET seen = now() - interval '1 hour' WHERE id = 1",
    "DROP TABLE events_old",
];
const LAYOUTS: &str = "--sink-config=clickhouse.layouts=events: ORDER BY at PARTITION BY toYear(at) KEEP HISTORY; \
    sessions: ORDER BY seen TTL seen + INTERVAL 30 DAY";

#[tokio::test(flavor = "multi_thread")]
async fn clickhouse_copy_has_the_chosen_layout_keeps_history_and_is_verified() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::ClickHouse])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "layouts").await;
    source.run(EVENTS).await;
    let name = source.name.as_str();
    let from = source.url();
    let server = services
        .clickhouse_url()
        .replace("http://", "clickhouse://limited:secret@");
    let to = format!("{server}/limited_{name}");
    let cast = "--cast=events.price=decimal(10,2)";
    let replicate = |layouts| {
        [
            "replicate",
            name,
            "--ordered",
            "--wait",
            cast,
            layouts,
            "--from",
            &from,
            "--to",
            &to,
        ]
    };
    let clickhouse = async |sql: String| {
        services
            .tool(Service::ClickHouse, &[&sql])
            .await
            .unwrap_or_default()
    };
    let storage = format!("`limited_{name}_towpath_{name}-sink`");

    let refusal = fails(
        &cluster,
        &replicate("--sink-config=clickhouse.layouts=events: ORDER BY when"),
    )
    .await;
    assert!(refusal.contains("\"when\", which is not copied"), "{refusal}");
    succeeds(&cluster, &replicate(LAYOUTS)).await;
    let uuid = format!(
        "SELECT uuid FROM system.tables WHERE database LIKE 'limited_{name}_towpath%' AND name = 'events'"
    );
    let loaded = clickhouse(uuid.clone()).await;

    for changes in EVENT_CHANGES {
        source.run(changes).await;
    }
    let history = format!(
        "SELECT id, price, _towpath_deleted_at IS NOT NULL FROM limited_{name}.events__history ORDER BY ALL FORMAT Values"
    );
    let expected = "(1,1,1),(2,19.99,0),(3,4,1),(3,5,0)";
    wait_until_eq("the history", TIMEOUT, expected.to_owned(), || {
        clickhouse(history.clone())
    })
    .await
    .unwrap();
    assert_eq!(
        clickhouse(uuid.clone()).await,
        loaded,
        "the dropped partition has caused a reload"
    );
    assert_eq!(
        clickhouse(format!("SELECT id FROM limited_{name}.sessions")).await,
        "1\n"
    );
    succeeds(&cluster, &["verify", name]).await;

    succeeds(&cluster, &["resync", name, "events", "--wait"]).await;
    assert_ne!(clickhouse(uuid).await, loaded);
    assert_eq!(clickhouse(history).await, expected);

    // Only expired rows may be missing.
    clickhouse(format!("TRUNCATE TABLE {storage}.sessions")).await;
    let differences = fails(&cluster, &["verify", name]).await;
    assert!(
        differences.contains("id=1") && !differences.contains("id=2"),
        "{differences}"
    );
    succeeds(&cluster, &["delete", "pipeline", name, "--yes"]).await;
}

const TRANSFERS: &str = "CREATE TABLE transfers (id int PRIMARY KEY, wei numeric, rate numeric, fee numeric);
    INSERT INTO transfers VALUES (1, 2e21, 2500.50, 0.075), (2, -1, 1, 0), (3, NULL, 2, 0);
    ANALYZE transfers";

#[tokio::test(flavor = "multi_thread")]
async fn clickhouse_checks_advise_casts_with_which_products_are_right() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::ClickHouse])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "transfers").await;
    source.run(TRANSFERS).await;
    let name = source.name.as_str();
    let from = source.url();
    let server = services
        .clickhouse_url()
        .replace("http://", "clickhouse://limited:secret@");
    let to = format!("{server}/limited_{name}");
    let replicate = vec!["replicate", name, "--ordered", "--from", &from, "--to", &to];

    let (stdout, stderr) = succeeds(&cluster, &[&replicate[..], &["--dry-run"]].concat()).await;
    let warnings = stdout + &stderr;
    let casts = advised(&warnings, "--cast")[1];
    succeeds(&cluster, &[replicate, vec!["--wait", "--cast", casts]].concat()).await;

    let query = format!("SELECT wei * rate * (1 - fee) FROM limited_{name}.transfers WHERE id = 1");
    let product = services.tool(Service::ClickHouse, &[&query]).await.unwrap();
    assert_eq!(product, "4625925000000000000000000\n");
    succeeds(&cluster, &["delete", "pipeline", name, "--yes"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clickhouse_copy_uses_tls_with_a_trusted_certificate() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::ClickHouse])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "clickhouse_tls").await;
    source.run(TABLES).await;
    let name = source.name.as_str();
    let from = source.url();

    // The test server has no TLS of its own.
    let (certificate, tls) = self_signed(Some("127.0.0.1"));
    let server = services.clickhouse_url().to_owned();
    let proxy = Mock::with_tls(Some(tls), move |request: Request| request.forward(server.clone()));
    let authority = tempfile::NamedTempFile::new().unwrap();
    let encoded = BASE64_STANDARD.encode(&*certificate);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
    std::fs::write(&authority, pem).unwrap();

    let untrusted = format!(
        "clickhouse+https://limited:secret@{}/limited_{name}",
        proxy.address
    );
    let trusted = format!("{untrusted}?ssl-ca={}", authority.path().display());
    let replicate = |to| {
        [
            "replicate",
            name,
            "--ordered",
            "--wait",
            "--from",
            &from,
            "--to",
            to,
        ]
    };
    let refusal = fails(&cluster, &replicate(&untrusted)).await;
    assert!(refusal.contains("not trusted"), "{refusal}");

    succeeds(&cluster, &replicate(&trusted)).await;
    source.run(CHANGES).await;
    succeeds(&cluster, &["verify", name]).await;
    succeeds(&cluster, &["delete", "pipeline", name, "--yes"]).await;
}
