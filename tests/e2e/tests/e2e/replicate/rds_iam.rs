//! RDS IAM logins of both CDC sources and both JDBC clients, through the mock in `rds_mock.py`.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use towpath_testkit::{Process, Service, Services, wait_until, wait_until_eq};

use super::advice::remove;
use super::{Postgres, TIMEOUT, succeeds};
use crate::cluster::Cluster;

const LOGIN: &str = "auth=iam&aws-region=eu-west-1&aws-role-arn=arn:aws:iam::123456789012:role/cdc";

/// Returns the mock and its addresses for STS, PostgreSQL and MySQL.
async fn start_mock(services: &Services, folder: &Path) -> (Process, [String; 3]) {
    let request =
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=rds -keyout - -out -";
    let pem = Command::new("openssl").args(request.split(' ')).output().unwrap();
    std::fs::write(folder.join("rds.pem"), pem.stdout).unwrap();
    let (postgres, mysql) = (services.postgres(), services.mysql());
    let mut command = Command::new("python3");
    command
        .args(["-c", include_str!("rds_mock.py")])
        .arg(folder.join("rds.pem"));
    command.args([
        postgres.port.to_string(),
        postgres.password,
        mysql.port.to_string(),
    ]);
    let mut mock = Process::spawn(command, folder.join("mock.log")).unwrap();
    let line = mock.wait_for_line("ports ", TIMEOUT).await.unwrap();
    let words: Vec<_> = line.split_whitespace().collect();
    (mock, [1, 2, 3].map(|index| format!("127.0.0.1:{}", words[index])))
}

async fn mysql(services: &Services, sql: &str) -> String {
    services.tool(Service::MySql, &["-N", "-e", sql]).await.unwrap()
}

async fn validate(cluster: &Cluster, config: &Value) -> Value {
    let class = config["connector.class"].as_str().unwrap();
    let path = format!("/connector-plugins/{class}/config/validate");
    cluster
        .rest
        .call(reqwest::Method::PUT, &path, Some(config))
        .await
        .1
}

async fn assert_jdbc_source_logs_in(cluster: &Cluster, address: &str, user: &str) {
    let config = json!({
        "name": "wrapper", "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector", "mode": "bulk",
        "connection.url": format!("jdbc:aws-wrapper:postgresql://{address}/app?wrapperPlugins=iam&iamRegion=eu-west-1"),
        "connection.user": user, "connection.iamRoleArn": "arn:aws:iam::123456789012:role/cdc",
        "query": "SELECT 1", "topic.prefix": "unused",
    });
    let result = validate(cluster, &config).await;
    assert_eq!(result["error_count"], 0, "{result}");
}

async fn await_rejection(cluster: &Cluster, connector: &str) {
    let path = format!("/connectors/{connector}/health");
    let names_cause = || async {
        let health = cluster.rest.get(&path).await.to_string();
        health.contains("rds-db:connect").then_some(()).ok_or(health)
    };
    wait_until(&path, TIMEOUT, names_cause).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rds_iam_logins_outlive_their_credentials_and_explain_a_rejection() {
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::MySql])
        .await
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let (_mock, [sts, postgres_front, mysql_front]) = start_mock(&services, folder.path()).await;
    let environment = vec![
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ("AWS_ENDPOINT_URL_STS", format!("http://{sts}")),
        ("AWS_ACCESS_KEY_ID", "MADEUPFORTHEWORKER".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "hush-worker".to_owned()),
    ];
    let cluster = Cluster::start_in(services.kafka_bootstrap(), environment).await;
    let source = Postgres::create(&services, "iam").await;
    let copy = Postgres::create(&services, "iam_copy").await;
    let (name, user) = (&source.name, services.postgres().user);
    let account = format!("iam{}", cluster.grpc_port);
    let setup =
        format!("CREATE DATABASE {name}; CREATE USER IF NOT EXISTS {account}; GRANT ALL ON *.* TO {account}");
    mysql(&services, &setup).await;
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    assert_eq!(source.sql(table).await, "");
    towpath_testkit::http::get(format!("http://{sts}/deny-once"))
        .await
        .unwrap();
    assert_jdbc_source_logs_in(&cluster, &postgres_front, &user).await;

    // The rows travel from PostgreSQL to MySQL, and from there to PostgreSQL in an ordered copy.
    let [first, last] =
        [name, &copy.name].map(|name| format!("postgresql://{user}@{postgres_front}/{name}?{LOGIN}"));
    let middle = format!("mysql://{account}@{mysql_front}/{name}?{LOGIN}");
    for command in [
        format!("replicate {name} --from {first} --to {middle} --topic-per-table --wait"),
        format!(
            "replicate {} --from {middle} --to {last} --ordered --wait",
            copy.name
        ),
    ] {
        towpath_testkit::http::get(format!("http://{sts}/deny-once"))
            .await
            .unwrap();
        succeeds(&cluster, &Vec::from_iter(command.split(' '))).await;
    }

    towpath_testkit::http::get(format!("http://{sts}/disconnect"))
        .await
        .unwrap();
    assert_eq!(source.sql("INSERT INTO t VALUES (2)").await, "");
    let count = || copy.sql("SELECT count(*) FROM t");
    wait_until_eq("the copy", TIMEOUT, "2\n".to_owned(), count)
        .await
        .unwrap();
    for pipeline in [name, &copy.name] {
        let [from, to] = ["source", "sink"].map(|side| format!("{pipeline}-{side}"));
        succeeds(&cluster, &["verify", &from, "--sink", &to]).await;
    }

    towpath_testkit::http::get(format!("http://{sts}/deny"))
        .await
        .unwrap();
    for pipeline in [name, &copy.name] {
        await_rejection(&cluster, &format!("{pipeline}-source")).await;
        let sink = cluster
            .rest
            .get(&format!("/connectors/{pipeline}-sink/config"))
            .await;
        let result = validate(&cluster, &sink).await;
        assert!(result.to_string().contains("rds-db:connect"), "{result}");
    }
    let logs = cluster.logs();
    let leak = logs
        .lines()
        .find(|line| line.contains("hush") || line.contains("X-Amz-Signature"));
    assert_eq!(leak, None);

    remove(&cluster, name, &source).await;
    mysql(&services, &format!("DROP USER {account}; DROP DATABASE {name}")).await;
}
