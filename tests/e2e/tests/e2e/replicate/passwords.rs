//! `kcctl replicate` sends a local password after a login has failed without one.

use towpath_testkit::{Service, Services};

use super::Postgres;
use crate::cluster::Cluster;
use crate::programs::program;
use crate::sequence_load::unique_name;

#[tokio::test(flavor = "multi_thread")]
async fn local_password_completes_both_urls_in_both_formats() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let source = Postgres::create(&services, "login").await;
    let copy = Postgres::create(&services, "login_copy").await;
    assert_eq!(source.sql("CREATE TABLE orders (id int PRIMARY KEY)").await, "");

    let password = services.postgres().password;
    let [from, to] = [&source, &copy].map(|end| end.url().replace(&format!(":{password}@"), "@"));
    let name = unique_name("login");

    for format in [None, Some("--topic-per-table")] {
        let mut command = tokio::process::Command::from(program("kcctl"));
        command
            .args(["--cluster", &cluster.rest.base, "replicate", &name])
            .args(["--from", &from, "--to", &to, "--dry-run"])
            .args(format)
            .env("PGPASSWORD", &password);
        let output = command.output().await.unwrap();

        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{text}");
        for flag in ["--from", "--to"] {
            assert!(text.contains(&format!("PGPASSWORD for `{flag}`")), "{text}");
        }
    }
}
