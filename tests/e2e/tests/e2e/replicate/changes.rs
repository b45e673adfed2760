//! Follows the advice of `kcctl replicate` for a pipeline that is paused, gets another target or was deleted, and that of
//! the verdict for a copy that differs. Also adds and removes tables.

use towpath_testkit::{Service, Services};

use super::advice::{advised, await_equal, await_verdict, create_tables, fails, remove};
use super::{NO_COMMITS, Postgres, succeeds};
use crate::cluster::Cluster;
use crate::sequence_load::unique_name;

/// Runs a command that is rejected, and applies the output of the advised dry run. Returns the warnings of the dry run.
async fn apply_dry_run(cluster: &Cluster, command: &[&str]) -> String {
    let rejection = fails(cluster, command).await;
    let (documents, warnings) =
        succeeds(cluster, &[command, &advised(&rejection, "--dry-run")].concat()).await;
    let file = cluster.file("pipeline.yaml");
    std::fs::write(&file, documents).unwrap();
    succeeds(cluster, &["apply", "-f", file.to_str().unwrap(), "--wait"]).await;
    warnings
}

#[tokio::test(flavor = "multi_thread")]
async fn replicate_advice_resumes_retargets_and_continues_a_pipeline() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let provider = "org.apache.kafka.common.config.provider.FileConfigProvider";
    let lines = format!("{NO_COMMITS}config.providers=file\nconfig.providers.file.class={provider}\n");
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let source = Postgres::create(&services, "changing").await;
    let first = Postgres::create(&services, "first_copy").await;
    let copy = Postgres::create(&services, "second_copy").await;
    create_tables(&source, &["items"]).await;
    // A dry run prints references, but no passwords.
    let (file, password) = (cluster.file("login"), services.postgres().password);
    std::fs::write(&file, format!("password={password}")).unwrap();
    let reference = format!(":${{file:{}:password}}@", file.display());
    let [from, to_first, to] =
        [&source, &first, &copy].map(|end| end.url().replace(&format!(":{password}@"), &reference));
    let name = unique_name("changing");
    let (source_name, sink) = (format!("{name}-source"), format!("{name}-sink"));

    let command = [
        "replicate",
        &name,
        "--from",
        &from,
        "--to",
        &to_first,
        "--topic-per-table",
    ];
    succeeds(&cluster, &command).await;
    succeeds(&cluster, &["pause", "connector", &sink]).await;
    let (next_step, warning) = succeeds(&cluster, &command).await;
    succeeds(&cluster, &advised(&warning, "kcctl resume")).await;
    await_equal(&first, &source, &["items"]).await;
    let verify = advised(&next_step, "kcctl verify");
    succeeds(&cluster, &verify).await;

    // Kafka no longer has the rows that the new target needs.
    services
        .topics()
        .delete_records(&format!("{name}.public.items"), 0)
        .await
        .unwrap();
    let command = ["replicate", &name, "--from", &from, "--to", &to];
    let warning = apply_dry_run(&cluster, &command)
        .await
        .replace("TABLE...", "public.items");
    succeeds(&cluster, &advised(&warning, "kcctl backfill")).await;
    await_equal(&copy, &source, &["items"]).await;
    succeeds(&cluster, &advised(&warning, "kcctl verify")).await;
    await_verdict(&cluster, &sink, "healthy").await;

    succeeds(&cluster, &["stop", "connector", &source_name, &sink]).await;
    succeeds(&cluster, &["delete", "connector", &source_name, &sink]).await;
    assert_eq!(source.sql("UPDATE items SET id = 3 WHERE id = 1").await, "");
    let slot = source
        .sql("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()")
        .await;
    let names = ["slot", "publication"].map(|kind| format!("--source-config={kind}.name={}", slot.trim()));
    // No connector is left whose format the command could keep.
    let options = [names[0].as_str(), names[1].as_str(), "--topic-per-table"];
    apply_dry_run(&cluster, &[&command[..], &options].concat()).await;
    await_equal(&copy, &source, &["items"]).await;

    assert_eq!(copy.sql("UPDATE items SET id = 4 WHERE id = 2").await, "");
    fails(&cluster, &verify).await;
    let health = cluster
        .rest
        .get(&format!("/connectors/{sink}/health"))
        .await
        .to_string();
    succeeds(
        &cluster,
        &[advised(&health, "kcctl verify"), advised(&health, "--repair")].concat(),
    )
    .await;
    await_equal(&copy, &source, &["items"]).await;
    for connector in [&source_name, &sink] {
        await_verdict(&cluster, connector, "healthy").await;
    }
    remove(&cluster, &name, &source).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_added_removed_and_added_again_in_both_formats() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    tokio::join!(
        Box::pin(change_tables(
            &services,
            &cluster,
            "patched",
            &["--topic-per-table"]
        )),
        Box::pin(change_tables(&services, &cluster, "patched_ordered", &[]))
    );
}

async fn change_tables(services: &Services, cluster: &Cluster, label: &str, options: &[&str]) {
    let source = Postgres::create(services, label).await;
    let copy = Postgres::create(services, &format!("{label}_copy")).await;
    create_tables(&source, &["items", "notes"]).await;
    create_tables(&copy, &["notes"]).await;
    let (name, from, to) = (unique_name(label), source.url(), copy.url());
    let command = [
        "replicate",
        &name,
        "--from",
        &from,
        "--to",
        &to,
        "--exclude-tables=notes",
        "--wait",
    ];
    succeeds(cluster, &[&command, options].concat()).await;
    let patch = |option| ["patch", "pipeline", &name, option, "notes", "--wait"];

    let refusal = fails(cluster, &patch("--add-tables")).await;
    assert!(
        refusal.contains("notes") && !refusal.contains("items"),
        "{refusal}"
    );
    assert_eq!(copy.sql("DROP TABLE notes").await, "");
    succeeds(cluster, &patch("--add-tables")).await;
    let copied = source.digest(&["notes"]).await;
    assert_eq!(copy.digest(&["notes"]).await, copied, "{label}");

    succeeds(cluster, &patch("--remove-tables")).await;
    let changes = "UPDATE notes SET id = 3 WHERE id = 1; DELETE FROM items WHERE id = 1";
    assert_eq!(source.sql(changes).await, "");
    await_equal(&copy, &source, &["items"]).await;
    assert_eq!(copy.digest(&["notes"]).await, copied, "{label}");

    assert_eq!(copy.sql("ALTER TABLE notes RENAME TO kept").await, "");
    create_tables(&copy, &["notes"]).await;
    fails(cluster, &patch("--add-tables")).await;
    assert_eq!(
        copy.sql("DROP TABLE notes; ALTER TABLE kept RENAME TO notes")
            .await,
        ""
    );
    succeeds(cluster, &patch("--add-tables")).await;
    assert_eq!(
        copy.digest(&["notes"]).await,
        source.digest(&["notes"]).await,
        "{label}"
    );
    remove(cluster, &name, &source).await;
}
