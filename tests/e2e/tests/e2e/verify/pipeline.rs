//! A pipeline that `kcctl replicate` creates for `items`, and an independent comparison of its two ends.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use rand::rngs::StdRng;
use towpath_testkit::{Service, Services, wait_until_eq};
use towpath_wire::v1;

use super::TIMEOUT;
use super::copy::{Target, canonical};
use super::database::{COLUMNS, Database};
use crate::cdc::Load;
use crate::cluster::Cluster;
use crate::news_database::Index;
use crate::replicate::succeeds;
use crate::sequence_load::unique_name;

const TOPIC_RENAME: [&str; 4] = [
    "transforms=route",
    "transforms.route.type=org.apache.kafka.connect.transforms.RegexRouter",
    "transforms.route.regex=(.*)[.]items",
    "transforms.route.replacement=$1.goods",
];
/// A search sink takes composite keys only from whole change events, so only the JDBC sink can rename a column.
const COLUMN_RENAME: [&str; 6] = [
    "transforms=unwrap,rename",
    "transforms.unwrap.type=io.debezium.transforms.ExtractNewRecordState",
    "transforms.unwrap.delete.tombstone.handling.mode=delete-to-tombstone",
    "transforms.rename.type=org.apache.kafka.connect.transforms.ReplaceField$Value",
    "transforms.rename.renames=label:title",
    "table.name.format=items",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Avro,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) source: Service,
    /// PostgreSQL or OpenSearch.
    pub(super) target: Service,
    pub(super) format: Format,
    /// Whether transforms rename the topic, and with it the index, or else the column `label` to `title`.
    pub(super) has_renames: bool,
    /// At most 10,000, which one search returns.
    pub(super) rows: u32,
}

impl Plan {
    pub(super) fn services(self) -> Vec<Service> {
        let mut needed = vec![Service::Kafka, self.source];
        needed.extend((self.target != self.source).then_some(self.target));
        needed.extend((self.format == Format::Avro).then_some(Service::Apicurio));
        needed
    }

    /// The rows that no load changes, so that a fault in one of them stays.
    pub(super) fn idle_ids(self) -> RangeInclusive<u32> {
        self.rows / 2 + 1..=self.rows
    }

    /// The options of `kcctl replicate` for the converters and transforms.
    fn options(self, services: &Services) -> Vec<String> {
        let mut source = Vec::new();
        if self.format == Format::Avro {
            let registry = services.schema_registry_url();
            for part in ["key", "value"] {
                source.push(format!(
                    "{part}.converter=io.confluent.connect.avro.AvroConverter"
                ));
                source.push(format!("{part}.converter.schema.registry.url={registry}"));
            }
        }
        let mut sink = source.clone();
        if self.has_renames {
            source.extend(TOPIC_RENAME.map(str::to_owned));
        }
        if self.target == Service::OpenSearch {
            sink.push("change.events.index.format=${topic}".to_owned());
        } else if self.has_renames {
            sink.extend(COLUMN_RENAME.map(str::to_owned));
        }
        let source = source.iter().map(|setting| format!("--source-config={setting}"));
        source
            .chain(sink.iter().map(|setting| format!("--sink-config={setting}")))
            .collect()
    }
}

/// A control plane that kcctl can be run against.
pub(super) trait Kcctl {
    /// Runs kcctl, and asserts that it exits with 0.
    async fn succeeds(&self, arguments: &[&str]);
}

impl Kcctl for Cluster {
    async fn succeeds(&self, arguments: &[&str]) {
        succeeds(self, arguments).await;
    }
}

pub(super) struct Pipeline<'a> {
    pub(super) services: &'a Services,
    pub(super) plan: Plan,
    pub(super) source: Database,
    pub(super) target: Target,
    pub(super) source_name: String,
    pub(super) sink_name: String,
    pub(super) topic: String,
    /// The changes of all loads.
    pub(super) changes: Arc<AtomicU32>,
}

pub(super) fn exit_code(state: &str) -> i32 {
    match state {
        "EQUAL" => 0,
        "DIFFERENT" => 1,
        _ => 2,
    }
}

impl<'a> Pipeline<'a> {
    /// Returns when the copy is equal.
    pub(super) async fn create(services: &'a Services, cluster: &impl Kcctl, name: &str, plan: Plan) -> Self {
        let name = unique_name(name).replace('-', "_");
        let source = Database::create(services, plan.source, name.clone()).await;
        source.create_items(plan.rows).await;
        let schema = if plan.source == Service::Postgres {
            "public"
        } else {
            name.as_str()
        };
        let topic = format!(
            "{name}.{schema}.{}",
            if plan.has_renames { "goods" } else { "items" }
        );
        let (to, target) = if plan.target == Service::OpenSearch {
            let url = services.opensearch_url().replace("http", "opensearch");
            (url, Target::Index(Index::new(services, &topic)))
        } else {
            let database = Box::new(Database::create(services, plan.target, format!("{name}_copy")).await);
            let label = if plan.has_renames { "title" } else { "label" };
            (database.url(), Target::Table { database, label })
        };
        let (from, options) = (source.url(), plan.options(services));
        let mut arguments = vec![
            "replicate",
            &name,
            "--from",
            &from,
            "--to",
            &to,
            "--topic-per-table",
        ];
        arguments.extend(options.iter().map(String::as_str));
        cluster.succeeds(&arguments).await;
        let pipeline = Self {
            services,
            plan,
            source,
            target,
            source_name: format!("{name}-source"),
            sink_name: format!("{name}-sink"),
            topic,
            changes: Arc::default(),
        };
        pipeline.await_equal().await;
        pipeline
    }

    pub(super) async fn start_load(&self, rate: u32, random: StdRng) -> Load {
        let (last_id, changes) = (self.plan.idle_ids().start() - 1, Arc::clone(&self.changes));
        self.source.start_load(rate, last_id, random, changes).await
    }

    /// Returns some of the rows that only one end has.
    pub(super) async fn differences(&self) -> Vec<String> {
        let ends = [
            self.source.select(&COLUMNS).await.unwrap(),
            self.target.rows().await,
        ];
        let [source, copy] = ends.map(|rows| rows.iter().map(|row| canonical(row)).collect::<BTreeSet<_>>());
        source.symmetric_difference(&copy).take(10).cloned().collect()
    }

    pub(super) async fn await_equal(&self) {
        let waited = wait_until_eq("the differences", TIMEOUT, Vec::new(), || self.differences());
        waited.await.unwrap();
    }

    /// Runs `kcctl verify` with the sink, and checks its exit code against the result.
    pub(super) async fn verify(&self, cluster: &Cluster, options: &[&str]) -> v1::VerificationResult {
        let mut arguments = vec![
            "verify",
            &self.source_name,
            "--sink",
            &self.sink_name,
            "-o",
            "json",
        ];
        arguments.extend(options);
        let (code, stdout, stderr) = cluster.kcctl(&arguments).await;
        let verification: v1::Verification = serde_json::from_str(&stdout).expect(&stderr);
        let result = verification.result.unwrap();
        assert_eq!(code, Some(exit_code(&result.state)), "{stdout}{stderr}");
        result
    }

    /// Leaves no replication slot on the shared server, and no large data.
    pub(super) async fn remove(self, cluster: &impl Kcctl) {
        for verb in ["stop", "delete"] {
            cluster
                .succeeds(&[verb, "connector", &self.source_name, &self.sink_name])
                .await;
        }
        self.services.topics().delete(&self.topic).await.unwrap();
        self.source.remove().await;
        self.target.remove().await;
    }
}
