//! An ordered copy from the resources of `kcctl replicate --strimzi`, with `kcctl apply` in the operator's place.

use towpath_testkit::{Service, Services};

use crate::cluster::Cluster;
use crate::replicate::advice::{advised, await_equal, create_tables, remove};
use crate::replicate::{NO_COMMITS, Postgres, succeeds};
use crate::sequence_load::unique_name;

/// The provider reads a file instead of a Secret.
const WORKER: &str = "worker.labels=strimzi.io/kind=KafkaConnect,strimzi.io/cluster=main,strimzi.io/namespace=kafka\n\
    config.providers=strimzisecrets\n\
    config.providers.strimzisecrets.class=org.apache.kafka.common.config.provider.FileConfigProvider\n";

#[tokio::test(flavor = "multi_thread")]
async fn strimzi_resources_start_sink_first_and_stay_unchanged() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let cluster =
        Cluster::start_with_lines(services.kafka_bootstrap(), format!("{NO_COMMITS}{WORKER}")).await;
    let source = Postgres::create(&services, "resources").await;
    let copy = Postgres::create(&services, "resources_copy").await;
    create_tables(&source, &["items"]).await;
    let (name, from, to) = (unique_name("resources"), source.url(), copy.url());
    let command = ["replicate", &name, "--ordered", "--from", &from, "--to", &to];
    let (_, warning) = succeeds(&cluster, &[&command[..], &["--dry-run"]].concat()).await;
    let (printed, _) = succeeds(
        &cluster,
        &[&command[..], &advised(&warning, "--strimzi")].concat(),
    )
    .await;

    let (login, password) = (cluster.file("login"), services.postgres().password);
    std::fs::write(
        &login,
        format!("database.password={password}\nconnection.password={password}"),
    )
    .unwrap();
    let folder = cluster.file("resources");
    std::fs::create_dir(&folder).unwrap();
    let path = folder.to_str().unwrap();
    for (side, resource) in ["sink", "source"].into_iter().zip(printed.rsplit("---\n")) {
        let resource = resource.replace(&format!("kafka/{name}-{side}-login"), login.to_str().unwrap());
        std::fs::write(folder.join(format!("{side}.yaml")), resource).unwrap();
        let (_, warning) = succeeds(&cluster, &["apply", "-f", path]).await;
        assert!(warning.contains("operator deletes"), "{warning}");
    }
    let (next_step, _) = succeeds(&cluster, &[&command[..], &["--wait"]].concat()).await;

    copy.run("DELETE FROM items").await;
    succeeds(&cluster, &["resync", &name, "--wait"]).await;
    await_equal(&copy, &source, &["items"]).await;
    succeeds(&cluster, &advised(&next_step, "kcctl verify")).await;
    succeeds(&cluster, &["diff", "-f", path]).await;
    remove(&cluster, &name, &source).await;
}
