//! One MariaDB source with a target of each kind, from the checks to the removal.

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::news_database::Index;
use crate::replicate::advice::{advised, await_verdict, fails};
use crate::replicate::{NO_COMMITS, Postgres, TIMEOUT, succeeds};
use crate::sequence_load::unique_name;

/// PostgreSQL reserves the name `xmin`, and has no zero date.
const TABLES: &str = "SET sql_mode = '';
    CREATE TABLE users (mail VARCHAR(20) PRIMARY KEY, born DATE, xmin INT);
    CREATE TABLE visits (mail VARCHAR(20), page VARBINARY(20), FOREIGN KEY (mail) REFERENCES users (mail) ON DELETE CASCADE);
    INSERT INTO users VALUES ('Ann@x', '0000-00-00', 1), ('bob@x', '2001-02-03', 2);
    INSERT INTO visits VALUES ('ann@x', 'Locks'), ('ann@x', 'Locks'), ('bob@x', 'Barges')";
const NULL_DATES: &str = "--cast=date=null";
const PAGES: &str = "SELECT page FROM visits ORDER BY 1";

async fn mariadb(services: &Services, database: &str, sql: &str) -> String {
    services
        .tool(Service::MariaDb, &["-N", database, "-e", sql])
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_source_feeds_several_targets_and_takes_another_while_one_is_stopped() {
    let servers = [
        Service::Kafka,
        Service::MariaDb,
        Service::Postgres,
        Service::OpenSearch,
    ];
    let services = Services::require(&servers).await.unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let postgres = Postgres::create(&services, "targets").await;
    let (name, server) = (postgres.name.as_str(), services.mariadb());
    let copy = format!("{name}_copy");
    let create = format!("CREATE DATABASE {name}; CREATE DATABASE {copy}; USE {name}; {TABLES}");
    mariadb(&services, "mysql", &create).await;
    let (user, password) = (&server.user, &server.password);
    let from = format!("mysql://{user}:{password}@{}:{}/{name}", server.host, server.port);
    let search = services.opensearch_url().replace("http", "opensearch");
    let to = [
        postgres.url(),
        format!("{from}_copy"),
        format!("{search}/{name}-"),
    ];
    let sinks = ["sink", "sink-2", "sink-3"].map(|end| format!("{name}-{end}"));
    let replicate = ["replicate", name, "--ordered", "--wait", "--from", &from];

    let first = [&replicate[..], &["--to", &to[0], "--to", &to[1]]].concat();
    let refusal = fails(&cluster, &first).await;
    assert_eq!(cluster.rest.get("/connectors").await, json!([]));
    let fixed = [first, advised(&refusal, "--cast"), vec![NULL_DATES]].concat();
    let (_, warnings) = succeeds(&cluster, &fixed).await;
    let (described, _) = succeeds(&cluster, &["describe", "connector", &sinks[0]]).await;
    for output in [warnings, described] {
        assert!(output.contains("changed values: 1 in born"), "{output}");
    }
    succeeds(&cluster, &[fixed, vec!["--cast=binary=text"]].concat()).await;
    assert_eq!(postgres.sql(PAGES).await, "Barges\nLocks\nLocks\n");
    assert_eq!(mariadb(&services, &copy, PAGES).await, "Barges\nLocks\nLocks\n");

    succeeds(&cluster, &["stop", "connector", &sinks[0]]).await;
    mariadb(&services, name, "DELETE FROM users WHERE xmin = 1").await;
    succeeds(&cluster, &[&replicate[..], &["--to", &to[2]]].concat()).await;
    assert_eq!(Index::new(&services, &format!("{name}-visits")).count().await, 1);
    let pages = || mariadb(&services, &copy, PAGES);
    wait_until_eq("the cascade", TIMEOUT, "Barges\n".to_owned(), pages)
        .await
        .unwrap();
    succeeds(&cluster, &["resume", "connector", &sinks[0]]).await;

    postgres.run("UPDATE users SET born = '1999-01-01'").await;
    succeeds(&cluster, &["resync", name, "users", "--wait"]).await;
    verify_and_remove(&cluster, &postgres, &sinks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_and_search_copies_are_adopted_only_from_the_same_database() {
    let services = Services::require(&[Service::Kafka, Service::MariaDb, Service::OpenSearch])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let name = &unique_name("adopted").replace('-', "_");
    let create = format!(
        "CREATE DATABASE {name}_copy; CREATE DATABASE {name}; USE {name}; {TABLES}; \
         CREATE DATABASE {name}_other; USE {name}_other; {TABLES}"
    );
    mariadb(&services, "mysql", &create).await;
    let server = services.mariadb();
    let login = format!("user={}&password={}", server.user, server.password);
    let [from, other, copy] = ["", "_other", "_copy"].map(|end| {
        format!(
            "jdbc:mariadb://{}:{}/{name}{end}?{login}",
            server.host, server.port
        )
    });
    let search = format!(
        "{}/{name}-",
        services.opensearch_url().replace("http", "opensearch")
    );
    let command = format!("replicate {name} --ordered --wait {NULL_DATES} --to {copy} --to {search} --from");
    let replicate = |from| Vec::from_iter(command.split(' ').chain([from]));
    let delete = ["delete", "pipeline", name, "--yes"];
    succeeds(&cluster, &replicate(from.as_str())).await;
    succeeds(&cluster, &delete).await;

    let refusal = fails(&cluster, &replicate(other.as_str())).await;
    assert_eq!(refusal.matches("already exists").count(), 4, "{refusal}");
    mariadb(&services, name, "DELETE FROM users WHERE xmin = 1").await;
    let refusal = fails(&cluster, &replicate(from.as_str())).await;
    assert_eq!(refusal.matches("a removed pipeline").count(), 2, "{refusal}");
    succeeds(&cluster, &[replicate(from.as_str()), vec!["--adopt"]].concat()).await;
    assert_eq!(
        mariadb(&services, &format!("{name}_copy"), PAGES).await,
        "Barges\n"
    );
    assert_eq!(Index::new(&services, &format!("{name}-visits")).count().await, 1);
    succeeds(&cluster, &delete).await;
}

const PRICES: &str =
    "CREATE TABLE prices (id int PRIMARY KEY, net numeric, rate numeric, fee money, units float8);
    INSERT INTO prices VALUES (1, 19.995, 0.10000000000000000001, 1234.5, 0.125)";
const NUMBER_CASTS: &str =
    "--cast=prices.rate=float,money=decimal(19,2),prices.units=decimal(6,2),prices.id=decimal(12,0)";

#[tokio::test(flavor = "multi_thread")]
async fn number_casts_apply_to_sql_and_search_targets() {
    let servers = [
        Service::Kafka,
        Service::MariaDb,
        Service::Postgres,
        Service::OpenSearch,
    ];
    let services = Services::require(&servers).await.unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "prices").await;
    let postgres = Postgres::create(&services, "prices_copy").await;
    let name = source.name.as_str();
    source.run(PRICES).await;
    mariadb(&services, "mysql", &format!("CREATE DATABASE {name}")).await;

    let server = services.mariadb();
    let login = format!("{}:{}", server.user, server.password);
    let command = format!(
        "replicate {name} --ordered --wait --from {} --to {} --to mysql://{login}@{}:{}/{name} --to {}/{name}- \
         {NUMBER_CASTS}",
        source.url(),
        postgres.url(),
        server.host,
        server.port,
        services.opensearch_url().replace("http", "opensearch")
    );
    let replicate = |cast| Vec::from_iter(command.split(' ').chain([cast]));

    let refusal = fails(&cluster, &replicate("--cast=prices.net=decimal(70,2)")).await;
    assert!(refusal.contains("`=decimal(65,2)`"), "{refusal}");
    succeeds(&cluster, &replicate("--cast=prices.net=decimal(65,2)")).await;
    source
        .run("INSERT INTO prices VALUES (2, -0.005, 1e30, -0.01, 7); UPDATE prices SET fee = fee * 2")
        .await;
    succeeds(&cluster, &["verify", name]).await;

    // Dividing by 3 shows that `rate` is a float.
    let query = "SELECT concat_ws(' ', id, net, fee, units), rate / 3 FROM prices WHERE id = 1";
    let expected = "1 20.00 2469.00 0.13|0.03333333333333333\n";
    assert_eq!(postgres.sql(query).await.replace('\t', "|"), expected);
    assert_eq!(mariadb(&services, name, query).await.replace('\t', "|"), expected);

    let index = Index::new(&services, &format!("{name}-prices"));
    let found = index.search(&json!({"sort": "id"})).await;
    let document = &found["hits"]["hits"][1]["_source"];
    let numbers = ["id", "net", "rate", "fee", "units"].map(|field| document[field].as_f64());
    assert_eq!(numbers, [2.0, -0.01, 1e30, -0.02, 7.0].map(Some), "{document}");
    succeeds(&cluster, &["delete", "pipeline", name, "--yes"]).await;
}

async fn verify_and_remove(cluster: &Cluster, postgres: &Postgres<'_>, sinks: &[String]) {
    let source = format!("{}-source", postgres.name);
    let (_, _, hint) = cluster.kcctl(&["verify", &source]).await;
    for sink in sinks {
        succeeds(
            cluster,
            &advised(&hint, &format!("kcctl verify {source} --sink {sink}")),
        )
        .await;
        await_verdict(cluster, sink, "healthy").await;
    }
    for command in ["verify", "events"] {
        let name = source.trim_end_matches("-source");
        let (output, _) = succeeds(cluster, &[command, name]).await;
        assert!(sinks.iter().all(|sink| output.contains(sink)), "{output}");
    }
    succeeds(cluster, &["stop", "connector", &sinks[0]]).await;
    let (_, left) = succeeds(
        cluster,
        &["delete", "connector", &source, &sinks[0], &sinks[1], &sinks[2]],
    )
    .await;
    assert!(
        left.contains(&format!("topic \"{}.ordered\"", postgres.name)),
        "{left}"
    );
    postgres.run(&advised(&left, "DROP SCHEMA").join(" ")).await;
    assert_eq!(postgres.sql(PAGES).await, "Barges\n");
}
