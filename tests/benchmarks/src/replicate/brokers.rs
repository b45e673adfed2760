//! The Kafka cluster, its optional Kafka Connect worker, and the topics of a pipeline.

use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;
use towpath_testkit::{Process, Services, wait_until};

use crate::network::cluster::Cluster;
use crate::network::observer::Observer;
use crate::rest::Rest;
use crate::{Outcome, java_plugins, jdbc_sink};

const DELETE_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Brokers {
    pub(super) connect: Option<(Rest, Process)>,
    pub(super) observer: Observer,
    pub(super) cluster: Cluster,
    pub(super) folder: TempDir,
}

impl Brokers {
    pub(super) async fn start(count: i32) -> Outcome<Self> {
        let folder = tempfile::tempdir()?;
        let cluster = Cluster::start(count, folder.path()).await?;
        Ok(Self {
            connect: None,
            observer: Observer::new(cluster.direct())?,
            cluster,
            folder,
        })
    }

    pub(super) async fn start_connect(&mut self, services: &Services) -> Outcome<()> {
        let plugins = tempfile::tempdir_in(&self.folder)?.keep();
        java_plugins::link(services, "debezium-postgres", &plugins).await?;
        jdbc_sink::install(services, &plugins).await?;
        let lines = format!(
            "plugin.path={}\noffset.storage.partitions=1\noffset.storage.replication.factor=1\n",
            plugins.display()
        );
        self.connect = Some(
            self.cluster
                .start_connect(self.folder.path(), &lines, "-Xmx2g")
                .await?,
        );
        Ok(())
    }

    /// The size of one replica of the pipeline's topics, without their indexes.
    pub(super) fn bytes(&self, pipeline: &str) -> Outcome<u64> {
        let mut bytes = 0;
        for (_, folder) in self.topics(pipeline)? {
            for file in std::fs::read_dir(folder)? {
                let path = file?.path();
                if path.extension().is_some_and(|extension| extension == "log") {
                    bytes += path.metadata()?.len();
                }
            }
        }
        Ok(bytes)
    }

    pub(super) async fn delete_topics(&self, pipeline: &str) -> Outcome<()> {
        let are_deleted = || async {
            let names: Vec<_> = self.topics(pipeline)?.into_iter().map(|(name, _)| name).collect();
            if names.is_empty() {
                return Outcome::Ok(());
            }
            self.observer.delete_all(&names).await?;
            Err(format!("{} topics", names.len()).into())
        };
        Ok(wait_until("the topics to be deleted", DELETE_TIMEOUT, are_deleted).await?)
    }

    /// Lists the pipeline's topics, each with the folder of its only partition in the first broker.
    fn topics(&self, pipeline: &str) -> Outcome<Vec<(String, PathBuf)>> {
        let mut topics = Vec::new();
        for entry in std::fs::read_dir(self.folder.path().join("broker-1"))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some(topic) = name.strip_suffix("-0").filter(|topic| topic.contains(pipeline)) {
                topics.push((topic.to_owned(), entry.path()));
            }
        }
        Ok(topics)
    }
}
