//! `towpath replicate` without an operator: rejected logins, the owner of its settings, lost files and new addresses.

use std::path::Path;

use tokio::net::{TcpStream, UnixListener};
use tokio::task::JoinSet;
use towpath_testkit::{Process, Service, Services, wait_until_eq};

use super::super::dev::{RESOURCES, kcctl};
use super::super::{Postgres, TIMEOUT, no_kafka};
use super::{User, await_line};
use crate::replicate::advice::{advised, await_equal, create_tables};

/// Creates a source with the tables `orders` and `users`, and an empty target. Also returns `--from` and `--to`.
async fn ends<'a>(services: &'a Services, name: &str) -> (Postgres<'a>, Postgres<'a>, String) {
    let source = Postgres::create(services, name).await;
    let copy = Postgres::create(services, &format!("{name}_copy")).await;
    create_tables(&source, &["orders", "users"]).await;
    let options = format!("--from {} --to {}", source.url(), copy.url());
    (source, copy, options)
}

async fn follow(user: &User, options: &str) -> Process {
    let mut process = user.start(options);
    await_line(&mut process, "Following changes").await;
    process
}

async fn stop(mut process: Process) -> String {
    assert!(process.terminate(TIMEOUT).await.unwrap().success());
    process.output().unwrap()
}

/// Relays PostgreSQL's socket in `folder` to the server, for as long as the result is kept.
fn relay_socket(services: &Services, folder: &Path) -> JoinSet<()> {
    let server = services.postgres();
    let address = format!("{}:{}", server.host, server.port);
    let listener = UnixListener::bind(folder.join(".s.PGSQL.5432")).unwrap();
    let mut relay = JoinSet::new();
    relay.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&address).await.unwrap();
            connections.spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    relay
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_postgres_logins_are_retried_also_after_a_start_during_the_outage() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let (source, copy, options) = ends(&services, "logins").await;
    let role = &source.name;
    let admin = async |sql: String| source.run_as("postgres", &sql).await;
    admin(format!("CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'pass1'")).await;
    let server = services.postgres();
    // The test's user reads the tables that the role creates.
    admin(format!("GRANT {role} TO {}", server.user)).await;
    let options = options.replace(
        &format!("{}:{}@", server.user, server.password),
        &format!("{role}:pass1@"),
    );
    let user = User::new();
    let mut process = follow(&user, &options).await;

    for (id, is_restarted) in [(3, false), (4, true)] {
        admin(format!("ALTER ROLE {role} NOLOGIN")).await;
        admin(format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"
        ))
        .await;
        if is_restarted {
            process.kill().unwrap();
            process = user.start(&options);
        } else {
            await_line(&mut process, "Waiting: failing").await;
        }
        await_line(&mut process, "not permitted to log in").await;
        admin(format!(
            "ALTER ROLE {role} LOGIN; INSERT INTO orders VALUES ({id})"
        ))
        .await;
        await_equal(&copy, &source, &["orders"]).await;
    }
    stop(process).await;

    // Without restarts, the process exits.
    let mut process = follow(&user, &format!("{options} --source-config restart.policy=none")).await;
    admin(format!("ALTER ROLE {role} NOLOGIN")).await;
    admin(format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"
    ))
    .await;
    assert_eq!(process.wait(TIMEOUT).await.unwrap().code(), Some(1));
    assert!(process.output().unwrap().contains("prevents retries"));
    admin(format!("ALTER ROLE {role} LOGIN")).await;
    user.run("--remove", 0, "Removed replication slot").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_and_mariadb_are_reached_through_sockets_and_retry_locked_accounts() {
    let engines = [Service::MySql, Service::MariaDb];
    let services = Services::require(&engines).await.unwrap();
    let sql = async |engine, sql: &str| services.tool(engine, &["-Nse", sql]).await.unwrap();
    for [from, to] in [engines, [Service::MariaDb, Service::MySql]] {
        let mut user = User::new();
        user.name += from.name();
        let name = user.name.replace('-', "_");
        let mut sockets = Vec::new();
        for engine in engines {
            let account = format!("CREATE USER {name} IDENTIFIED BY 'pass1'; GRANT ALL ON *.* TO {name}");
            sql(engine, &format!("CREATE DATABASE {name}; {account}")).await;
        }
        for engine in [from, to] {
            let socket = sql(engine, "SELECT CONCAT(@@datadir, @@socket)").await;
            sockets.push(format!("mysql://{name}:pass1@/{name}?socket={}", socket.trim()));
        }
        sql(from, &format!("CREATE TABLE {name}.orders (id INT PRIMARY KEY)")).await;
        let options = format!("--from {} --to {}", sockets[0], sockets[1]);
        stop(follow(&user, &options).await).await;

        for engine in engines {
            sql(engine, &format!("ALTER USER {name} ACCOUNT LOCK")).await;
        }
        let mut process = user.start(&options);
        await_line(&mut process, "unlock the account").await;
        for engine in engines {
            sql(engine, &format!("ALTER USER {name} ACCOUNT UNLOCK")).await;
        }
        sql(from, &format!("INSERT INTO {name}.orders VALUES (1)")).await;
        let query = format!("SELECT id FROM {name}.orders");
        wait_until_eq("the copy", TIMEOUT, "1\n".to_owned(), || sql(to, &query))
            .await
            .unwrap();
        stop(process).await;

        // The same servers, over TCP. A reload would restore the deleted row.
        sql(to, &format!("DELETE FROM {name}.orders")).await;
        sql(from, &format!("INSERT INTO {name}.orders VALUES (2)")).await;
        let [from_url, to_url] = [from, to].map(|engine| {
            let server = if engine == Service::MySql {
                services.mysql()
            } else {
                services.mariadb()
            };
            format!("mysql://{name}:pass1@{}:{}/{name}", server.host, server.port)
        });
        let mut options = format!("--from {from_url} --to {to_url}");
        if from == Service::MariaDb {
            let output = user.run(&options, 1, "no unique identity").await;
            options = format!("{options} {}", advised(&output, "--source-config").join(" "));
        }
        let process = follow(&user, &options).await;
        wait_until_eq("the copy", TIMEOUT, "2\n".to_owned(), || sql(to, &query))
            .await
            .unwrap();
        stop(process).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn api_refuses_settings_and_earlier_api_changes_do_not_prevent_a_start() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let (source, copy, options) = ends(&services, "owner").await;
    let (other_source, _, other_options) = ends(&services, "owner_other").await;
    let user = User::new();
    let name = &user.name;
    let mut process = follow(&user, &format!("{options} --rest-port 0")).await;
    let line = process.wait_for_line("REST ", TIMEOUT).await.unwrap();
    let url = line
        .split_whitespace()
        .find(|word| word.starts_with("http"))
        .unwrap();

    let limit = format!("patch connector {name}-source -s byte.rate.limit=9000000 -s verify.schedule=@daily");
    let second = format!("replicate second {other_options} --ordered --wait");
    for (command, option) in [
        (
            format!("patch pipeline {name} --remove-tables users"),
            "`--exclude-tables`",
        ),
        (limit.clone(), "`--source-config KEY=VALUE`"),
        (second.clone(), "run another command"),
        (format!("delete connector {name}-sink"), "without its `--to`"),
        (format!("delete pipeline {name} --yes"), "`--remove`"),
    ] {
        let output = kcctl(url, &command, 1).await;
        assert!(output.contains(option), "{output}");
    }
    for operation in ["pause", "resume", "restart", "resync", "verify"] {
        let wait = if operation == "resync" { "--wait" } else { "" };
        kcctl(url, format!("{operation} {name} {wait}").trim(), 0).await;
    }
    stop(process).await;

    // A server accepts these changes, as the command's earlier releases did.
    let arguments = format!("--no-kafka --data-dir {}", user.data_dir().display());
    let (server, url, _) = no_kafka::start(user.home.path(), &arguments).await;
    kcctl(&url, &limit, 0).await;
    kcctl(&url, &second, 0).await;
    stop(server).await;

    source.run("INSERT INTO orders VALUES (3)").await;
    let process = follow(&user, &options).await;
    await_equal(&copy, &source, &["orders"]).await;
    assert!(stop(process).await.contains("`--source-config byte.rate.limit=`"));
    stop(follow(&user, &format!("{options} --source-config byte.rate.limit=")).await).await;
    let output = stop(follow(&user, &options).await).await;
    assert!(
        !output.contains("byte.rate.limit") && output.contains("verify.schedule"),
        "{output}"
    );

    user.run("--remove", 0, "Removed replication slot").await;
    assert_eq!(source.sql(RESOURCES).await, "");
    assert_eq!(other_source.sql(RESOURCES).await.lines().count(), 2);
    let second = User {
        name: "second".to_owned(),
        ..User::new()
    };
    second
        .run(
            &format!("--remove --data-dir {}", user.data_dir().display()),
            0,
            "Removed replication slot",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_without_files_drops_only_the_pipelines_idle_slot() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let (source, _copy, options) = ends(&services, "lost").await;
    source.run("CREATE PUBLICATION mine").await;
    let user = User::new();
    let removal = format!("--remove --from {}", source.url());

    let process = follow(&user, &options).await;
    let elsewhere = User {
        name: user.name.clone(),
        ..User::new()
    };
    elsewhere.run(&removal, 1, "is in use").await;
    assert_eq!(source.sql(RESOURCES).await.lines().count(), 3);
    stop(process).await;

    std::fs::write(user.data_dir().join("db"), "").unwrap();
    let output = user.run(&options, 1, "`--remove --force`").await;
    assert!(!output.contains("--join"), "{output}");
    user.run(
        &format!("{options} --remove --force"),
        0,
        "Removed replication slot",
    )
    .await;
    assert_eq!(source.sql(RESOURCES).await, "mine\n");

    // The removal could not reach the target, so only the missing slot shows it.
    user.run(&options, 1, "add `--adopt`").await;
    stop(follow(&user, &format!("{options} --adopt")).await).await;

    // A container's new volume is an empty directory.
    std::fs::remove_dir_all(user.data_dir()).unwrap();
    user.run("--remove", 1, "add `--from`").await;
    std::fs::create_dir(user.data_dir()).unwrap();
    user.run(&removal, 0, "Removed publication").await;
    assert_eq!(source.sql(RESOURCES).await, "mine\n");
    user.run(&removal, 1, "nothing was removed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_addresses_continue_without_a_reload_and_another_source_is_refused() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let (source, copy, options) = ends(&services, "moved").await;
    let user = User::new();
    stop(follow(&user, &options).await).await;

    // A reload would undo the edit of the copy.
    copy.run("UPDATE users SET v = 'edited'").await;
    source.run("INSERT INTO orders VALUES (3)").await;
    let folder = tempfile::tempdir().unwrap();
    let _relay = relay_socket(&services, folder.path());
    let server = services.postgres();
    let address = format!("{}:{}", server.host, server.port);
    let directory = folder.path().display().to_string();
    let from = format!("{}?host={directory}", source.url().replace(&address, ""));
    let to = copy.url().replace(&address, &directory.replace('/', "%2F"));
    let process = follow(&user, &format!("--from {from} --to {to}")).await;
    await_equal(&copy, &source, &["orders"]).await;
    let output = stop(process).await;
    assert_eq!(output.matches("Continuing the copy").count(), 1, "{output}");
    assert_eq!(copy.sql("SELECT DISTINCT v FROM users").await, "edited\n");

    let other = Postgres::create(&services, "moved_other").await;
    create_tables(&other, &["orders"]).await;
    let from_other = format!("--from {} --to {to} --once", other.url());
    user.run(&from_other, 1, "is another database").await;
    user.run("--remove", 0, "Removed replication slot").await;
    copy.run("DROP TABLE orders, users").await;
    user.run(&from_other, 0, "Equal: 2 row(s)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn once_adopts_a_table_that_an_earlier_run_excluded_only_if_a_rule_allows_it() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let (source, copy, options) = ends(&services, "nightly").await;
    let user = User::new();
    for more in [
        "--once",
        "--once --exclude-tables users",
        "--once --mask public.users.*=none",
    ] {
        if more.ends_with("=none") {
            user.run(&format!("{options} --once"), 1, "--mask 'public.users.*=none'")
                .await;
        }
        source.run("UPDATE users SET v = v || '+'").await;
        let output = user.run(&format!("{options} {more}"), 0, "Equal").await;
        assert!(!output.contains("another database"), "{output}");
    }
    await_equal(&copy, &source, &["orders", "users"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn api_needs_its_token_and_returns_no_password() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let (source, _copy, options) = ends(&services, "token").await;
    let (role, server) = (&source.name, services.postgres());
    let create = format!("CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'hunter2-long'");
    source.run_as("postgres", &create).await;
    let options = options.replace(
        &format!("{}:{}", server.user, server.password),
        &format!("{role}:hunter2-long"),
    );
    let user = User::new();
    let name = &user.name;
    let mut process = follow(&user, &format!("{options} --rest-port 0")).await;
    let mut address = async |label| {
        let line = process.wait_for_line(label, TIMEOUT).await.unwrap();
        line.split_whitespace().last().unwrap().to_owned()
    };
    let (url, grpc) = (address("REST ").await, address("gRPC ").await);
    let file = std::fs::read_to_string(user.data_dir().join("api-token")).unwrap();
    let token = file.lines().next().unwrap();
    let client = towpath_testkit::http::client();
    let get = |path: &str| {
        client.get(format!(
            "{url}{}",
            path.replace("{name}", &format!("{name}-source"))
        ))
    };

    for (path, status) in [
        ("/health", 200),
        ("/connectors/{name}/status", 200),
        ("/connectors/{name}/config", 401),
        ("/connectors/{name}/offsets", 401),
    ] {
        assert_eq!(get(path).send().await.unwrap().status(), status, "{path}");
    }
    let pause = client.put(format!("{url}/connectors/{name}-sink/pause"));
    let pause = pause.basic_auth("towpath-replicate", Some("")).send().await;
    assert_eq!(pause.unwrap().status(), 401);

    let read = async |path: &str| {
        get(path)
            .bearer_auth(token)
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
    };
    let api: serde_json::Value = serde_json::from_str(&read("/openapi.json").await).unwrap();
    let paths = api["paths"].as_object().unwrap().keys().map(String::as_str);
    for path in paths.chain(["/connectors?expand=info"]) {
        assert!(!read(path).await.contains("hunter2"), "{path}");
    }
    assert!(read("/connectors/{name}/config").await.contains(role));

    // kcctl finds the token, over both protocols.
    for cluster in [url.clone(), format!("grpc://{grpc}")] {
        let output = kcctl(&cluster, &format!("describe connector {name}-sink"), 0).await;
        assert!(output.contains(role) && !output.contains("hunter2"), "{output}");
    }
    stop(process).await;
    user.run("--remove", 0, "Removed replication slot").await;
    assert!(!user.data_dir().exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_of_a_mysql_copy_fails_until_it_can_release_the_target() {
    let services = Services::require(&[Service::Postgres, Service::MySql])
        .await
        .unwrap();
    let copy = Postgres::create(&services, "unreleased").await;
    let (name, server) = (&copy.name, services.mysql());
    let create = format!("CREATE DATABASE {name}; CREATE TABLE {name}.orders (id int PRIMARY KEY)");
    services.tool(Service::MySql, &["-e", &create]).await.unwrap();
    let options = format!(
        "--from mysql://{}:{}@{}:{}/{name} --to {}",
        server.user,
        server.password,
        server.host,
        server.port,
        copy.url()
    );
    let user = User::new();
    stop(follow(&user, &options).await).await;
    let allow = async |is_allowed: bool| {
        let sql = format!("ALTER DATABASE {name} ALLOW_CONNECTIONS {is_allowed}");
        services.tool(Service::Postgres, &["-c", &sql]).await.unwrap();
    };

    allow(false).await;
    user.run("--remove", 1, "would delete the rows").await;
    allow(true).await;
    user.run("--remove", 0, "Removed the pipeline's files").await;

    copy.run("INSERT INTO orders VALUES (1)").await;
    user.run(&options, 1, "add `--adopt`").await;
    assert_eq!(copy.sql("TABLE orders").await.trim(), "1");
}
