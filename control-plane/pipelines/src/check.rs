//! Checks both ends before anything is created or changed. The workers connect to them, through the validation API, because only
//! they have the drivers and can resolve references.

mod changes;
mod columns;
mod ordered;
mod selection;

use std::collections::{BTreeMap, BTreeSet};

use towpath_types::copy::check::{CopyCheck, OWN_COPY, TargetCheck};
use towpath_types::debezium::causes::{CANNOT_LOCK, NO_RECORD_KEY, NO_TABLE};
use towpath_types::debezium::topics::{self, CHECK, CHECK_OVERRIDES, CHECK_REFUSED, UNIQUE};
use towpath_types::{ConnectorConfig, ErrorCode, copy};
use towpath_wire::v1::ConfigWarningKind;

use crate::adapt::TLS_MODE;
use crate::cluster::{Cluster, ClusterError, StoredConnectors};
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding, Report, listed};
use crate::tables::{INCLUDE_LIST, Table};
use crate::types;
use crate::validation::Validation;

/// The slot's key. If the configured slot exists, PostgreSQL's validation returns its name as a recommended value.
const SLOT: &str = "slot.name";

/// PostgreSQL's validation recommends a script for this key if the event trigger that it requires is missing.
const TRIGGER: &str = "publication.identity.trigger";

/// A source reports a missing or rejected password at this key. A sink reports it at its URL, with a code.
const SOURCE_PASSWORD: &str = "database.password";

/// The maximum number of topics that a source is asked to check, which keeps the request small.
const MAX_CHECKED_TOPICS: usize = 1_000;

const BACKFILL: &str = "auto.backfill";

/// The key of a sink's warnings that a target has data, belongs to another connector, or could not be checked.
const RELOAD: &str = "change.events.reload";

const CONTINUE: &str = "To continue a deleted pipeline of this NAME instead, keep its targets, topics and any \
    slot, add `--dry-run`, and pass the output to `kcctl apply` (with `--strimzi`, to `kubectl apply`); if \
    its URLs have changed, also set its `slot.name` and `publication.name` with `--source-config`";

/// How to report an existing slot, or a target whose data the pipeline could delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    Error,
    Warning,
    /// The pipeline exists, so the data is its own.
    Ignored,
}

/// What the connector that is being checked is about to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It does not exist yet.
    New,
    /// It exists, and loads tables for the first time or in another format.
    Loading,
    /// It exists, and must stay editable despite the problems of its tables.
    Existing,
}

/// What the target of a table may contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contents {
    Nothing,
    OwnCopy,
}

pub(crate) struct Checker<'a> {
    cluster: &'a dyn Cluster,
    stored: &'a StoredConnectors,
    report: &'a mut Report,
    stage: Stage,
    occupied: Severity,
    /// Whether a new sink may overwrite the copy of a pipeline that was removed.
    may_adopt_released: bool,
    /// Whether the new source's generated slot is missing. Only a removal drops it, not a loss of Towpath's state.
    lacks_slot: bool,
    /// Whether a new pipeline copies the default schema because its request selects no tables.
    lacks_selection: bool,
    /// The connector and message of each warning that the pipeline has without the requested change.
    known: BTreeSet<(String, String)>,
    /// The columns named like secrets that the pipeline copies without the requested change.
    known_secrets: Vec<String>,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(
        cluster: &'a dyn Cluster,
        stored: &'a StoredConnectors,
        report: &'a mut Report,
    ) -> Self {
        Self {
            cluster,
            stored,
            report,
            stage: Stage::Existing,
            occupied: Severity::Error,
            may_adopt_released: false,
            lacks_slot: false,
            lacks_selection: false,
            known: BTreeSet::new(),
            known_secrets: Vec::new(),
        }
    }

    pub(crate) fn with_consent_to_adopt(self, may_adopt_released: bool) -> Self {
        Self {
            may_adopt_released,
            ..self
        }
    }

    /// Reports every problem of both ends. Client settings that the workers forbid are removed.
    pub(crate) async fn check_request(
        mut self,
        pipeline: &mut Pipeline,
        if_occupied: Severity,
    ) -> Result<(), ClusterError> {
        let keeps_target = self
            .stored
            .get(&pipeline.sink().name)
            .map(|sink| pipeline.shares_target_with(&sink.config));
        if !self.stored.contains_key(&pipeline.source.name) {
            self.stage = Stage::New;
        }
        self.occupied = if keeps_target == Some(true) {
            Severity::Ignored
        } else {
            if_occupied
        };

        if pipeline.is_ordered() {
            self.check_ordered(pipeline, if_occupied).await?;
        } else {
            self.warn_of_missing_rows(pipeline, keeps_target);
            let tables = self.check_source(pipeline).await?;
            self.check_collisions(pipeline, &tables);
            self.check_sink(pipeline, &tables, Contents::Nothing).await?;
            self.check_other_sinks(pipeline, &tables).await?;
        }

        for conflict in conflicts(pipeline, self.stored) {
            self.report.error(Finding::general(conflict).with_key("name"));
        }

        let connectors: Vec<_> = pipeline
            .connectors()
            .map(|one| (one.name.as_str(), &one.config))
            .collect();
        if self.report.is_valid()
            && let Some(reason) = self.cluster.exceeded_quota(&connectors)
        {
            self.occupied = if_occupied;
            self.report_leftover(Finding::general(reason));
        }
        Ok(())
    }

    /// Warns that the target may lack existing rows, because with a topic per table, a sink cannot request them.
    /// `keeps_target` is `None` for a new sink.
    fn warn_of_missing_rows(&mut self, pipeline: &Pipeline, keeps_target: Option<bool>) {
        let source = &pipeline.source.name;
        let sink = &pipeline.sink().name;
        if keeps_target == Some(false) {
            let message = format!(
                "the target changes, and may lack the existing rows; after you apply this, copy them with \
                 `kcctl backfill {source} TABLE...`, and when that is complete, run `kcctl verify {source} --sink {sink}`"
            );
            self.report.warning(Finding::new(sink, message));
        } else if keeps_target.is_none() && self.stage != Stage::New {
            let message = format!(
                "it continues from the offsets of the deleted sink, whose copy can stay; after you apply this, run \
                 `kcctl resync {}`, or an emptied or new target will lack rows",
                pipeline.name
            );
            self.report.warning(Finding::new(sink, message));
        }
    }

    /// Checks the source, and returns the tables that get a topic.
    async fn check_source(&mut self, pipeline: &mut Pipeline) -> Result<Vec<Table>, ClusterError> {
        let Some(mut infos) = self.detect_source(pipeline).await? else {
            return Ok(Vec::new());
        };
        let tables = infos.tables();
        self.report.tables.clone_from(&tables);
        self.report.script = infos.recommended(TRIGGER).concat();
        if self.stage == Stage::New {
            pipeline.adapt(&infos, &tables);
        }

        // Check the topics only if the worker defines this key, because a worker without it cannot check topics either.
        if infos.defines(UNIQUE) && !tables.is_empty() {
            let mut config = pipeline.source.config.clone();
            // Check no topics if the source has transforms, because a transform may rename them.
            let count = if config.contains_key("transforms") {
                0
            } else {
                MAX_CHECKED_TOPICS
            };
            let topics: Vec<_> = tables
                .iter()
                .take(count)
                .map(|table| pipeline.topic_of(table))
                .collect();
            config.insert(CHECK, topics.join(","));
            infos = self
                .validate(&mut pipeline.source, config, BACKFILL, None)
                .await?
                .unwrap_or(infos);
            self.keep_worker_settings(&mut pipeline.source, &mut infos);

            // These warnings mean that the broker can run only ordered copies. A dry run only warns, because its output
            // may be for another cluster.
            for warning in infos
                .warnings
                .extract_if(.., |warning| warning.key == copy::ORDERED)
            {
                self.report_leftover(
                    Finding::new(&pipeline.source.name, warning.message).with_key("ordered"),
                );
            }
        }

        self.report_validation(&pipeline.source.name, &infos);
        self.check_slot(&pipeline.source.name, &infos);
        self.check_selection(pipeline, &infos);

        let types = infos.recommended("datatype.propagate.source.type");
        if let Some(warning) = pipeline
            .to
            .and_then(|to| types::warning(pipeline.from, to, &tables, types))
        {
            self.report.warning(Finding::general(warning));
        }
        Ok(tables)
    }

    /// Validates the source. A new one gets the class for its server, because `mysql://` is also used for MariaDB.
    async fn detect_source(&mut self, pipeline: &mut Pipeline) -> Result<Option<Validation>, ClusterError> {
        let infos = self.validate_source(pipeline).await?;
        let engine = infos.as_ref().and_then(|infos| pipeline.detected_engine(infos));
        let Some(engine) = engine.filter(|_| self.stage == Stage::New) else {
            return Ok(infos);
        };
        if pipeline.switch_engine(engine) {
            // Like `preferred`, use TLS if the server has it. Listed tables show that the connection works.
            pipeline.source.config.insert(TLS_MODE, "trust");
            let infos = self.validate_source(pipeline).await?;
            if infos
                .as_ref()
                .is_none_or(|infos| !infos.recommended(INCLUDE_LIST).is_empty())
            {
                return Ok(infos);
            }
            pipeline.source.config.remove(TLS_MODE);
        }
        self.validate_source(pipeline).await
    }

    async fn validate_source(&mut self, pipeline: &mut Pipeline) -> Result<Option<Validation>, ClusterError> {
        let mut config = pipeline.source.config.clone();
        if !pipeline.is_ordered() {
            return self.validate(&mut pipeline.source, config, BACKFILL, None).await;
        }

        config.insert(CHECK, copy::topic(&pipeline.name));
        let needed = ordered::newest_key(&config);
        self.validate(
            &mut pipeline.source,
            config,
            needed,
            Some(CopyCheck::PrepareSource),
        )
        .await
    }

    /// Removes the default overrides that would replace a setting of the workers, unless the stored source has them.
    fn keep_worker_settings(&mut self, source: &mut Connector, infos: &mut Validation) {
        for warning in infos
            .warnings
            .extract_if(.., |warning| warning.key == CHECK_OVERRIDES)
        {
            let key = warning.message.as_str();
            let is_stored = self
                .stored
                .get(&source.name)
                .is_some_and(|stored| stored.config.contains_key(key));
            if let Some(client) = source
                .optional
                .iter()
                .find(|client| client.key == key && !is_stored)
            {
                source.config.remove(key);
                let message = format!(
                    "the workers' `{}` applies; depending on its value, {}",
                    key.replace(".override", ""),
                    client.otherwise
                );
                self.report
                    .warning(Finding::new(&source.name, message).with_key(key));
            }
        }
    }

    /// Reports a new source's slot if it already exists. The source would replay the slot's old changes, and take them
    /// from any pipeline that still needs them.
    fn check_slot(&mut self, name: &str, infos: &Validation) {
        let is_reported = infos.errors().any(|(key, _)| key == SLOT)
            || infos.warnings.iter().any(|warning| warning.key == SLOT);
        if self.stage == Stage::New
            && !is_reported
            && let Some(slot) = infos.recommended(SLOT).first()
        {
            let message = format!(
                "the replication slot `{slot}` already exists; if no other pipeline needs it, run \
                 `SELECT pg_drop_replication_slot('{slot}');` in the source, or else choose another NAME"
            );
            self.report_leftover(
                Finding::new(name, message)
                    .with_code(Code::ExistingSlot)
                    .with_key(SLOT),
            );
        }
    }

    fn check_collisions(&mut self, pipeline: &Pipeline, tables: &[Table]) {
        let mut sources: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for table in tables {
            if let Some(target) = pipeline.target_of(table) {
                sources.entry(target).or_default().push(table.to_string());
            }
        }
        let advice = match self.stage {
            Stage::Loading => "keep one with `--remove-tables`".to_owned(),
            Stage::New | Stage::Existing => format!(
                "keep one with `--exclude-tables`, or put the schema into the names with \
                 `--sink-config '{}=${{source.{}}}_${{source.table}}'`",
                pipeline.format_key(),
                if pipeline.from.is_mysql() { "db" } else { "schema" },
            ),
        };
        for (target, tables) in sources.iter().filter(|(_, tables)| tables.len() > 1) {
            let message = format!(
                "the tables {} would all be copied to \"{target}\"; {advice}",
                listed(tables)
            );
            self.report.error(Finding::new(&pipeline.sink().name, message));
        }
    }

    async fn check_sink(
        &mut self,
        pipeline: &mut Pipeline,
        tables: &[Table],
        allowed: Contents,
    ) -> Result<(), ClusterError> {
        let advice = match self.stage {
            Stage::Loading => {
                "make sure that it is empty, and add it with `kcctl replicate --dry-run` and `kcctl apply`"
            }
            Stage::New | Stage::Existing => {
                "omit it with `--exclude-tables`, or make sure that it is empty and pass the output of `--dry-run` to \
                 `kcctl apply`"
            }
        };

        let mut targets = BTreeSet::new();
        for table in tables {
            if let Some(target) = pipeline.target_of(table).filter(|target| is_listable(target)) {
                targets.insert(target);
            } else {
                let message = format!(
                    "the target of {table} cannot be checked for data, because of its name; {advice}"
                );
                self.report_occupied(Finding::new(&pipeline.sink().name, message));
            }
        }

        let target = TargetCheck {
            accepts_own_tables: allowed == Contents::OwnCopy,
            target_names: targets.into_iter().collect(),
            ..TargetCheck::default()
        };
        let check = Some(CopyCheck::CheckTarget(&target));
        let mut config = pipeline.sink().config.clone();
        if !target.target_names.is_empty() {
            config.insert(pipeline.format_key(), "${topic}");
        }
        let answer = self
            .validate(&mut pipeline.sinks[0], config, RELOAD, check)
            .await?;

        if let Some(mut infos) = answer {
            infos.warnings.retain(|warning| warning.key != OWN_COPY);
            self.report_validation(&pipeline.sink().name, &infos);
        }
        Ok(())
    }

    /// Finds the targets that another pipeline writes, which may be empty at the moment.
    async fn check_other_sinks(&mut self, pipeline: &Pipeline, tables: &[Table]) -> Result<(), ClusterError> {
        let sink = pipeline.sink();
        let format = sink.config.get(pipeline.format_key()).unwrap_or_default();
        // These placeholders have other values in another pipeline.
        if format.contains("${topic}") || format.contains("${source.db}") {
            return Ok(());
        }

        let own: BTreeSet<_> = tables
            .iter()
            .filter_map(|table| pipeline.target_of(table))
            .collect();

        for (other, connector) in self.stored {
            if *other == sink.name || !pipeline.shares_target_with(&connector.config) {
                continue;
            }
            // Topic tracking may be disabled. The sink's validation still finds a target that has data.
            let topics = self.cluster.active_topics(other).await?;
            let target = |topic: &String| {
                pipeline.target_of(&Table::parse(topics::without_hash(topic).split_once('.')?.1))
            };
            let shared = topics
                .iter()
                .filter_map(target)
                .filter(|target| own.contains(target));
            let shared: Vec<_> = shared.collect();
            if !shared.is_empty() {
                let message = format!("connector \"{other}\" also writes to {}", listed(&shared));
                self.report_occupied(Finding::new(&sink.name, message));
            }
        }
        Ok(())
    }

    fn report_occupied(&mut self, finding: Finding) {
        let otherwise = match self.stage {
            Stage::Loading => "do not add these tables".to_owned(),
            Stage::New | Stage::Existing => {
                format!("choose another database or index prefix in `--to`. {CONTINUE}")
            }
        };
        let fix =
            format!("a pipeline deletes what its targets contain; empty or drop them first, or {otherwise}");
        self.report_leftover(finding.with_code(Code::OccupiedTarget).with_fix(fix));
    }

    /// Reports something that an earlier pipeline left behind. A dry run only warns, because its output is used to
    /// continue a deleted pipeline.
    fn report_leftover(&mut self, finding: Finding) {
        match self.occupied {
            Severity::Error => self.report.error(finding),
            Severity::Warning => self.report.warning(finding.with_fix("")),
            Severity::Ignored => {}
        }
    }

    /// Validates `config` for the connector, whose class must define the key `needed`. Returns `None` if the cluster
    /// cannot run it.
    async fn validate(
        &mut self,
        connector: &mut Connector,
        mut config: ConnectorConfig,
        needed: &str,
        check: Option<CopyCheck<'_>>,
    ) -> Result<Option<Validation>, ClusterError> {
        let name = connector.name.clone();
        config.insert("name", &name);
        loop {
            let answer = match self.cluster.validate(&config, check).await {
                Ok(answer) => answer.map(|answer| Validation::from_answer(answer, check)),
                Err(error) if error.is_transient() => return Err(error),
                // Report the error and continue, so that the other end is still checked.
                Err(error) => {
                    self.report.error(Finding::from_refusal(&name, error));
                    return Ok(None);
                }
            };

            // Also accept a result with errors, because a refusal by the tenant's rules defines only the common keys.
            let is_usable = |infos: &Validation| infos.defines(needed) || infos.errors().next().is_some();
            let Some(mut infos) = answer.filter(is_usable) else {
                let message = format!(
                    "the workers have no native `{}` with `{needed}`; upgrade them to a Towpath release that has it",
                    config.get("connector.class").unwrap_or_default()
                );
                self.report.error(Finding::new(&name, message));
                return Ok(None);
            };

            let is_forbidden = |key: &str| infos.errors().any(|(invalid, _)| invalid == key);
            let forbidden: Vec<_> = connector
                .optional
                .extract_if(.., |client| is_forbidden(client.key))
                .collect();
            if forbidden.is_empty() {
                infos.remove_warnings(|message| self.known.contains(&(name.clone(), message.to_owned())));
                return Ok(Some(infos));
            }

            for client in forbidden {
                config.remove(client.key);
                connector.config.remove(client.key);
                let message = format!(
                    "the workers do not allow `{}`, so {}; set `{}={}` in the worker configuration",
                    client.key,
                    client.otherwise,
                    client.key.replace(".override", ""),
                    client.value
                );
                self.report
                    .warning(Finding::new(&name, message).with_key(client.key));
            }
        }
    }

    fn report_validation(&mut self, name: &str, infos: &Validation) {
        let stage = self.stage;
        // Hide the findings that no table matches, because they name keys that the user has not written.
        let is_shown = |message: &str| infos.cause_of(message) != Some(NO_TABLE);
        let keyed = |key: &str, message: &str| {
            let finding = Finding::at_key(name, key, message);
            if infos.cause_of(message) != Some(NO_RECORD_KEY) {
                return finding;
            }
            finding.with_code(Code::NoRecordKey).with_fix(match stage {
                Stage::New | Stage::Loading => "`--ordered` also copies tables without a key",
                Stage::Existing => "",
            })
        };

        for (key, message) in infos.errors().filter(|(_, message)| is_shown(message)) {
            let needs_password =
                key == SOURCE_PASSWORD || infos.cause_of(message) == Some(ErrorCode::NeedsPassword.as_str());
            let finding = keyed(key, message);
            self.report.error(if needs_password {
                finding.with_code(Code::NeedsPassword)
            } else {
                finding
            });
        }

        for warning in infos.warnings.iter().filter(|warning| is_shown(&warning.message)) {
            let (key, message) = (warning.key.as_str(), warning.message.as_str());
            // A warning about the slot means that it is in use or invalidated.
            let prevents_start = key == SLOT || infos.cause_of(message) == Some(CANNOT_LOCK);
            let is_blocking = warning.kind() == ConfigWarningKind::Blocking;
            if key == CHECK_REFUSED && stage != Stage::Existing {
                self.report.error(Finding::new(name, message));
            } else if (is_blocking && stage != Stage::Existing) || (prevents_start && stage == Stage::New) {
                self.report.error(keyed(key, message));
            } else if key == RELOAD {
                self.report_occupied(Finding::new(name, message));
            } else if warning.kind() != ConfigWarningKind::Worker {
                self.report.warning(keyed(key, message));
            }
        }
    }
}

/// Whether a name can be an entry of a list setting without being changed.
fn is_listable(name: &str) -> bool {
    !name.contains(',') && !name.contains("${") && name.trim() == name
}

/// Finds the connectors that already use the pipeline's topics. Validation reports the other conflicts.
fn conflicts(pipeline: &Pipeline, stored: &StoredConnectors) -> Vec<String> {
    let source = &pipeline.source;
    let mut errors = Vec::new();
    for (other, connector) in stored.iter().filter(|(name, _)| **name != source.name) {
        let value = |key| connector.config.get(key).map(str::trim);
        let root = value("topic.prefix").and_then(|prefix| prefix.split('.').next());
        if root == Some(pipeline.name.as_str()) {
            errors.push(format!(
                "connector \"{other}\" also writes to topics that start with \"{}.\"; choose another NAME",
                pipeline.name
            ));
        }
    }
    errors
}
