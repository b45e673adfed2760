//! Steps that check the status and the resync of a pipeline in the default format.

use serde_json::{Value, json};
use towpath_testkit::{wait_until, wait_until_eq};

use super::{Postgres, TIMEOUT, succeeds};
use crate::cluster::Cluster;
use crate::news_database::Index;

/// Whether the pipeline is complete, and each table's state.
async fn states(cluster: &Cluster, name: &str) -> (Value, Value) {
    let pipeline = cluster.rest.get(&format!("/pipelines/{name}")).await;
    let tables = pipeline["targets"][0]["tables"].as_array().unwrap().iter();
    let states = tables.map(|table| (table["name"].as_str().unwrap(), table["state"].clone()));
    (pipeline["is_complete"].clone(), states.collect())
}

async fn lag_seconds(cluster: &Cluster, name: &str) -> Option<f64> {
    let response = towpath_testkit::http::get(format!("{}/metrics", cluster.rest.base)).await;
    let text = response.unwrap().text().await.unwrap();
    let series = format!("towpath_pipeline_lag_seconds{{pipeline=\"{name}\",sink=\"{name}-sink\"}} ");
    text.lines()
        .find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

/// While the sink is paused, one table is reloaded and another is withheld.
pub(super) async fn follow_resync(cluster: &Cluster, name: &str, [source, copy]: [&Postgres<'_>; 2]) {
    let (path, sink) = (format!("/pipelines/{name}"), format!("{name}-sink"));
    assert_eq!(copy.sql("INSERT INTO later VALUES (2)").await, "");
    assert_eq!(source.sql("CREATE TABLE keyless (id int)").await, "");
    let (code, _, stderr) = cluster.kcctl(&["resync", name, "absent"]).await;
    assert!(code == Some(1) && stderr.contains("public.absent"), "{stderr}");
    succeeds(cluster, &["pause", "connector", &sink]).await;
    succeeds(cluster, &["resync", name, "later"]).await;
    let paused = cluster.rest.get(&path).await;
    assert!(
        paused["state"] == "PAUSED" && paused["is_complete"] == false,
        "{paused}"
    );
    for (shown, database) in [
        (&paused["source_url"], source),
        (&paused["targets"][0]["url"], copy),
    ] {
        assert_eq!(
            *shown,
            format!("postgresql://{}", database.url().split_once('@').unwrap().1)
        );
    }
    let has_grown = || async { lag_seconds(cluster, name).await > Some(4.0) };
    wait_until("a growing lag", TIMEOUT, has_grown).await.unwrap();
    succeeds(cluster, &["resume", "connector", &sink]).await;

    let tables = json!({"public.Größe (a.b)": "LIVE", "public.articles": "LIVE", "public.empty": "LIVE",
        "public.keyless": "PARKED", "public.later": "LIVE"});
    wait_until_eq("the tables", TIMEOUT, (json!(false), tables), || {
        states(cluster, name)
    })
    .await
    .unwrap();
    assert_eq!(copy.sql("SELECT id FROM later").await.trim(), "1");
    assert_eq!(cluster.rest.get(&path).await["verdict"], "DEGRADED");

    assert_eq!(source.sql("DROP TABLE keyless").await, "");
    assert_eq!(copy.sql("UPDATE articles SET id = -id WHERE id < 9").await, "");
    succeeds(cluster, &["resync", name, "--wait"]).await;
    assert_eq!(
        copy.digest(&["articles"]).await,
        source.digest(&["articles"]).await
    );
    let list = cluster.rest.get("/pipelines").await;
    assert_eq!(list["pipelines"][0]["is_complete"], true, "{list}");
    let is_current = || async { lag_seconds(cluster, name).await.is_some_and(|lag| lag < 4.0) };
    wait_until("a small lag", TIMEOUT, is_current).await.unwrap();
}

/// The index has just been verified.
pub(super) async fn resync_index(cluster: &Cluster, name: &str, index: &Index) {
    let count = index.count().await;
    index
        .bulk(&[json!({"index": {"_id": "extra"}}), json!({"title": "Extra"})])
        .await;
    succeeds(cluster, &["resync", name, "articles", "--wait"]).await;
    assert_eq!(index.count().await, count);
    let target = &cluster.rest.get(&format!("/pipelines/{name}")).await["targets"][0];
    assert_eq!(target["tables"][0]["state"], "LIVE", "{target}");
    assert_eq!(
        target["last_verification"]["result"]["state"], "EQUAL",
        "{target}"
    );
}
