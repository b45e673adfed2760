//! Controls the `ProbeSource` and `ProbeSink` test connectors, and waits for their events.

use std::path::PathBuf;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::wait_until_eq;

use super::{STRING, TIMEOUT, until};
use crate::cluster::Cluster;
use crate::news_database::merge;
use crate::sequence_load::unique_name;

pub(super) struct Probe<'c> {
    cluster: &'c Cluster,
    /// The connector's name, which is also a source's topic.
    pub(super) name: String,
    pub(super) folder: PathBuf,
}

impl<'c> Probe<'c> {
    pub(super) fn new(cluster: &'c Cluster, name: &str) -> Self {
        let folder = cluster.file(name);
        std::fs::create_dir(&folder).unwrap();
        Self {
            cluster,
            name: unique_name(name),
            folder,
        }
    }

    pub(super) async fn create_source(&self, mut config: Value) {
        config["topic"] = json!(self.name);
        self.create("towpath.tests.ProbeSource", config).await;
    }

    pub(super) async fn create_sink(&self, config: Value) {
        self.create("towpath.tests.ProbeSink", config).await;
    }

    async fn create(&self, class: &str, more: Value) {
        let mut config =
            json!({ "connector.class": class, "folder": self.folder, "value.converter": STRING });
        merge(&mut config, more);
        self.cluster.rest.create(&self.name, config).await;
    }

    pub(super) fn set(&self, name: &str, value: u64) {
        let draft = self.folder.join("draft");
        std::fs::write(&draft, value.to_string()).unwrap();
        std::fs::rename(draft, self.folder.join(name)).unwrap();
    }

    pub(super) fn events(&self) -> Vec<String> {
        let events = std::fs::read_to_string(self.folder.join("events")).unwrap_or_default();
        events.lines().map(str::to_owned).collect()
    }

    pub(super) fn count(&self, event: &str) -> usize {
        self.events().iter().filter(|seen| *seen == event).count()
    }

    pub(super) async fn wait_for(&self, event: &str) {
        self.wait_times(event, 1).await;
    }

    pub(super) async fn wait_times(&self, event: &str, times: usize) {
        let what = format!("`{event}` {times} times from {}", self.name);
        until(self.cluster, &what, || async { self.count(event) >= times }).await;
    }

    /// Sends `pause`, `resume` or `stop`, and waits until the status shows `state`.
    pub(super) async fn command(&self, verb: &str, state: &str) {
        request(
            self.cluster,
            Method::PUT,
            &format!("/connectors/{}/{verb}", self.name),
        )
        .await;
        let tasks = vec![state.to_owned(); usize::from(state != "STOPPED")];
        let states = || self.cluster.rest.states(&self.name);
        wait_until_eq(verb, TIMEOUT, Some((state.to_owned(), tasks)), states)
            .await
            .unwrap();
    }
}

pub(super) async fn request(cluster: &Cluster, method: Method, path: &str) {
    let (status, body) = cluster.rest.call(method, path, None).await;
    assert!(status.is_success(), "{path}: {status} {body}");
}

/// The committed offset of a connector's only partition.
pub(super) async fn offset(cluster: &Cluster, name: &str) -> Value {
    cluster.rest.get(&format!("/connectors/{name}/offsets")).await["offsets"][0]["offset"].clone()
}

pub(super) async fn wait_offset(cluster: &Cluster, name: &str, wanted: Value) {
    let waited = wait_until_eq(name, TIMEOUT, wanted, || offset(cluster, name)).await;
    waited.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

/// Runs `kcctl worker drain` or `kcctl worker undrain`.
pub(super) async fn worker_command(cluster: &Cluster, verb: &str, worker: &str) {
    let (code, stdout, stderr) = cluster.kcctl(&["worker", verb, worker]).await;
    assert_eq!(code, Some(0), "{stdout}{stderr}");
}
