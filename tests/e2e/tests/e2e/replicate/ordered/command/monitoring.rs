//! Watching `towpath replicate`: its metrics, its health check, its log and `--status`.

use serde_json::Value;
use towpath_testkit::{Process, Service, Services, wait_until};

use super::{Postgres, TIMEOUT, User, await_line, create_tables};

/// The port of `--metrics-address`.
struct Port(String);

impl Port {
    async fn of(process: &mut Process) -> Self {
        let line = process.wait_for_line("Metrics  http", TIMEOUT).await.unwrap();
        let (_, url) = line.split_once("Metrics  ").unwrap();
        Self(url.split("/metrics").next().unwrap().to_owned())
    }

    async fn get(&self, path: &str) -> (u16, String) {
        let response = towpath_testkit::http::get(format!("{}{path}", self.0))
            .await
            .unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn shows(&self, path: &str, status: u16, text: &str) -> String {
        let check = || async {
            match self.get(path).await {
                (code, body) if code == status && body.contains(text) => Ok(body),
                other => Err(format!("{other:?}")),
            }
        };
        wait_until(text, TIMEOUT, check).await.unwrap()
    }
}

/// Waits until `--status` exits with `code` and prints `text`. Returns its output.
async fn await_status(user: &User, code: i32, text: &str) -> String {
    let check = || async {
        let mut process = user.spawn(Some(&user.name), "--status", "status");
        let status = process.wait(TIMEOUT).await.unwrap();
        let output = process.output().unwrap();
        if status.code() == Some(code) && output.contains(text) {
            Ok(output)
        } else {
            Err(format!("{status}: {output}"))
        }
    };
    wait_until(text, TIMEOUT, check).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_health_and_status_follow_a_parked_table_an_outage_and_a_stop() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "watched").await;
    let copy = Postgres::create(&services, "watched_copy").await;
    create_tables(&source, &["orders", "notes"]).await;
    let user = User::new();
    let name = &user.name;
    user.run("--status", 4, "there is no copy").await;

    let ends = format!("--from {} --to {}", source.url(), copy.url());
    let mut process = user.start(&format!("{ends} --metrics-address 127.0.0.1:0"));
    let port = Port::of(&mut process).await;
    port.shows("/health", 200, "healthy").await;
    let rows = format!("towpath_copy_rows_total{{connector=\"{name}-sink\"}} 4\n");
    port.shows("/metrics", 200, &rows).await;
    let metrics = port
        .shows("/metrics", 200, "towpath_task_source_retained_bytes{")
        .await;
    for line in [
        "towpath_disk_full 0",
        "\ntowpath_local_log_limit_bytes ",
        "state=\"live\"} 2",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    // Prometheus rejects a scrape that repeats a family.
    let mut families = Vec::from_iter(metrics.lines().filter(|line| line.starts_with("# TYPE")));
    families.sort_unstable();
    assert!(families.windows(2).all(|pair| pair[0] != pair[1]), "{families:?}");
    assert_eq!(port.get("/connectors").await.0, 404);
    await_status(&user, 0, "of WAL").await;

    copy.run("ALTER TABLE notes ADD CONSTRAINT short CHECK (v <> 'private')")
        .await;
    source.run("UPDATE notes SET v = 'private' WHERE id = 1").await;
    port.shows("/metrics", 200, "state=\"parked\"} 1").await;
    let health = port.shows("/health", 200, "a table is parked").await;
    assert!(!health.contains("private"), "{health}");
    await_status(&user, 1, "PARKED").await;
    copy.run("ALTER TABLE notes DROP CONSTRAINT short").await;
    port.shows("/health", 200, "healthy").await;

    let allow = format!("ALTER DATABASE {} ALLOW_CONNECTIONS", copy.name);
    source.run(&format!("{allow} false")).await;
    let sessions = format!("pg_stat_activity WHERE datname = '{}'", copy.name);
    source
        .run(&format!(
            "SELECT pg_terminate_backend(pid) FROM {sessions}; DELETE FROM orders"
        ))
        .await;
    port.shows("/health", 503, "a target is unavailable").await;
    let failing = format!("towpath_connector_health{{connector=\"{name}-sink\"}} 2");
    port.shows("/metrics", 200, &failing).await;
    await_status(&user, 1, "not currently accepting connections").await;
    source.run(&format!("{allow} true")).await;
    port.shows("/health", 200, "healthy").await;

    process.kill().unwrap();
    let output = user.run("--status", 3, "stopped since").await;
    assert!(output.contains("The slot retains all WAL"), "{output}");
    assert!(
        !output.contains(&format!(":{}@", services.postgres().password)),
        "{output}"
    );

    let mut list = user.spawn(None, "--status", "list");
    assert!(list.wait(TIMEOUT).await.unwrap().success());
    let output = list.output().unwrap();
    assert!(
        output.contains(name) && output.contains("stopped since"),
        "{output}"
    );

    user.run("--remove", 0, "Removed replication slot").await;
    assert!(!user.data_dir().exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_of_an_unattended_copy_has_a_time_or_is_json() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "logged").await;
    let copy = Postgres::create(&services, "logged_copy").await;
    create_tables(&source, &["orders"]).await;
    let user = User::new();
    let ends = format!("--from {} --to {}", source.url(), copy.url());

    let mut process = user.start(&format!("{ends} --rest-port 0"));
    await_line(&mut process, "Following changes").await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());
    let output = process.output().unwrap();
    for line in output.lines() {
        let time = line.split(' ').next().unwrap();
        assert!(time.starts_with("20") && time.ends_with('Z'), "{line}");
    }
    assert!(output.contains("INFO Copied table public.orders"), "{output}");
    assert!(!output.contains("not visible yet"), "{output}");

    let once = format!("{ends} --once --log-format json");
    let output = user.run(&once, 0, "Equal: 2 row(s)").await;
    for line in output.lines() {
        let entry: Value = serde_json::from_str(line).expect(line);
        assert!(
            entry["time"].is_string() && entry["message"].is_string(),
            "{line}"
        );
    }
    assert!(!output.contains("RECORDS"), "{output}");
}
