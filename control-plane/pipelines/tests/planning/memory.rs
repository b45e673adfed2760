//! An in-memory cluster, whose sources apply their filters to a list of tables.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use futures::FutureExt as _;
use serde_json::{Value, json};
use towpath_java_regex::Pattern;
use towpath_pipelines::{
    Cluster, ClusterError, DeclaredTarget, PartitionEnd, Step, StoredConnector, StoredConnectors, members,
};
use towpath_types::copy::check::CopyCheck;
use towpath_types::copy::check_settings;
use towpath_types::{ConnectorConfig, ErrorCode, TargetState};
use towpath_wire::v1::{self, PipelinePlan};

pub(crate) const FROM: &str = "postgresql://cdc:hunter%402@db/shop";
pub(crate) const TO: &str = "postgres://app:${file:/etc/a@b:key}@copy:5433/copy";
pub(crate) const SOURCE: &str = "shop-source";
pub(crate) const SINK: &str = "shop-sink";
pub(crate) const TABLES: &str = "table.include.list";
pub(crate) const TARGETS: &str = "copy.check.targets";

type Rule = Box<dyn Fn(&mut Answer) + Sync>;

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) topics: BTreeMap<&'static str, Vec<&'static str>>,
    pub(crate) ends: Vec<PartitionEnd>,
    pub(crate) offsets: BTreeMap<&'static str, Vec<v1::Offset>>,
    /// The steps that fail, as in [`Self::take_steps`], with their status.
    pub(crate) failures: Vec<(&'static str, u16)>,
    /// A connector that the caller may not edit.
    pub(crate) forbidden: &'static str,
    pub(crate) connector_quota: Option<usize>,
    pub(crate) targets: Vec<DeclaredTarget>,
    /// Whether the source is a connector that wraps another one, so that its preparation has no typed result.
    pub(crate) has_wrapped_source: bool,
    pub(crate) is_command_line: bool,
    tables: Vec<String>,
    rules: Vec<(&'static str, Rule)>,
    stored: Mutex<StoredConnectors>,
    /// Compiling is slow in a debug build.
    patterns: Mutex<BTreeMap<String, Pattern>>,
    steps: Mutex<Vec<String>>,
    validated: Mutex<Vec<Value>>,
}

/// A validation in progress.
pub(crate) struct Answer {
    pub(crate) config: Value,
    /// The defined keys, with their recommended values.
    pub(crate) keys: BTreeMap<&'static str, Vec<String>>,
    errors: Vec<Value>,
    refusal: Option<ClusterError>,
    wire: v1::ValidationAnswer,
}

impl Answer {
    pub(crate) fn recommend(&mut self, key: &'static str, values: &[&str]) {
        self.keys
            .insert(key, values.iter().map(ToString::to_string).collect());
    }

    pub(crate) fn error(&mut self, key: &str, message: &str) {
        self.errors
            .push(json!({"value": {"name": key, "errors": [message]}}));
    }

    /// Fails the whole validation.
    pub(crate) fn refuse(&mut self, code: Option<ErrorCode>, message: &str) {
        self.refusal = Some(ClusterError {
            status: 400,
            code,
            message: message.to_owned(),
        });
    }

    pub(crate) fn warn(&mut self, key: &str, message: &str) {
        let kind = v1::ConfigWarningKind::Advisory.into();
        self.wire.warnings.push(v1::ConfigWarning {
            key: key.into(),
            message: message.into(),
            kind,
        });
    }

    pub(crate) fn warn_of_unknown(&mut self, key: &str) {
        self.warn(key, "unknown key");
        self.wire
            .warnings
            .last_mut()
            .unwrap()
            .set_kind(v1::ConfigWarningKind::Unknown);
    }

    /// Gives a message a code, and returns it.
    pub(crate) fn coded(&mut self, code: &str, message: &'static str) -> &'static str {
        self.wire.causes.push(v1::ValidationCause {
            code: code.into(),
            message: message.into(),
        });
        message
    }

    pub(crate) fn prepare(&mut self, script: &str) {
        let tables: Vec<_> = self.keys[TABLES]
            .iter()
            .map(|name| name.split_once('.'))
            .collect();
        let preparation =
            json!({"script": script, "target": {"copy.check.tables": json!(tables).to_string()}});
        self.recommend("copy.ordered", &[&preparation.to_string()]);
    }

    /// Replaces what the connector has answered with the result of `check`, as a worker does.
    fn move_to_result(&mut self, check: CopyCheck<'_>) {
        match check {
            CopyCheck::PrepareSource => {
                let text = self.keys.get_mut("copy.ordered").and_then(Vec::pop);
                let preparation = text.and_then(|text| check_settings::decode_preparation(&text));
                self.wire.prepared_source = preparation.map(|preparation| Box::new(preparation.into()));
            }
            CopyCheck::CheckTarget(_) => {
                let result = v1::CheckTargetResult::take_from_warnings(&mut self.wire.warnings);
                self.wire.checked_target = Some(Box::new(result));
            }
        }
    }

    /// Whether a source captures this table, or a sink is asked to check it.
    pub(crate) fn has(&self, table: &str) -> bool {
        let check = check_settings::decode_check(|key| self.config[key].as_str());
        let tables = check.schema.postgres.unwrap_or_default().tables;
        tables
            .iter()
            .any(|(schema, name)| format!("{schema}.{name}") == table)
            || check.target_names.iter().any(|name| name == table)
            || self.keys[TABLES].iter().any(|name| name == table)
    }
}

impl Memory {
    pub(crate) fn new() -> Self {
        Self::with_tables(&["public.empty", "public.orders"])
    }

    pub(crate) fn with_tables(tables: &[&str]) -> Self {
        Self {
            tables: tables.iter().map(ToString::to_string).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn with_pipeline(self, fields: Value) -> Self {
        assert_valid(&self.create(fields), &[]);
        self.take_steps();
        self.validated.lock().unwrap().clear();
        self
    }

    /// Adds to the validations of a connector.
    pub(crate) fn on(mut self, connector: &'static str, rule: impl Fn(&mut Answer) + Sync + 'static) -> Self {
        self.rules.push((connector, Box::new(rule)));
        self
    }

    pub(crate) fn put(&self, name: &str, config: Value) {
        let (config, state) = (
            Arc::new(serde_json::from_value(config).unwrap()),
            TargetState::Running,
        );
        self.stored
            .lock()
            .unwrap()
            .insert(name.to_owned(), StoredConnector { config, state });
    }

    pub(crate) fn check(&self, fields: Value) -> PipelinePlan {
        finish(towpath_pipelines::check(self, &self.stored(), &request(fields))).unwrap()
    }

    pub(crate) fn try_create(&self, fields: Value) -> Result<PipelinePlan, ClusterError> {
        finish(towpath_pipelines::create(self, &self.stored(), &request(fields)))
    }

    pub(crate) fn create(&self, fields: Value) -> PipelinePlan {
        self.try_create(fields).unwrap()
    }

    pub(crate) fn try_change(&self, fields: Value) -> Result<PipelinePlan, ClusterError> {
        let (stored, request) = (self.stored(), serde_json::from_value(fields).unwrap());
        let found = members::find(
            stored
                .iter()
                .map(|(name, stored)| (name.as_str(), &*stored.config)),
        );
        finish(towpath_pipelines::change(self, &stored, &found[0], &request))
    }

    pub(crate) fn change(&self, fields: Value) -> PipelinePlan {
        self.try_change(fields).unwrap()
    }

    pub(crate) fn stored(&self) -> StoredConnectors {
        self.stored.lock().unwrap().clone()
    }

    pub(crate) fn config(&self, name: &str) -> Value {
        json!(*self.stored()[name].config)
    }

    /// The configuration in a connector's last validation, or null.
    pub(crate) fn validated(&self, name: &str) -> Value {
        let all = self.validated.lock().unwrap();
        all.iter()
            .rfind(|config| config["name"] == name)
            .cloned()
            .unwrap_or_default()
    }

    /// The steps since the last call, such as `Resume shop-sink`.
    pub(crate) fn take_steps(&self) -> Vec<String> {
        std::mem::take(&mut self.steps.lock().unwrap())
    }

    fn captured(&self, config: &ConnectorConfig) -> Vec<String> {
        let mut patterns = self.patterns.lock().unwrap();
        let mut matches = |key: &str, name: &str| {
            config
                .get(key)
                .unwrap_or_default()
                .split_terminator(',')
                .any(|text| {
                    let pattern = patterns.entry(format!("(?i){text}"));
                    pattern
                        .or_insert_with_key(|text| Pattern::compile(text).unwrap())
                        .is_full_match(name)
                })
        };
        self.tables
            .iter()
            .filter(|name| matches(TABLES, name) && !matches("table.exclude.list", name))
            .cloned()
            .collect()
    }
}

#[async_trait]
impl Cluster for Memory {
    fn require_editor(&self, connector: &str) -> Result<(), ClusterError> {
        if connector == self.forbidden {
            Err(failure(403))
        } else {
            Ok(())
        }
    }

    fn is_command_line(&self) -> bool {
        self.is_command_line
    }

    fn exceeded_quota(&self, connectors: &[(&str, &ConnectorConfig)]) -> Option<String> {
        (connectors.len() > self.connector_quota?).then(|| "over the quota".to_owned())
    }

    async fn declared_targets(&self) -> Result<Vec<DeclaredTarget>, ClusterError> {
        Ok(self.targets.clone())
    }

    async fn validate(
        &self,
        config: &ConnectorConfig,
        check: Option<CopyCheck<'_>>,
    ) -> Result<Option<v1::ValidationAnswer>, ClusterError> {
        let question = v1::ValidateConfig {
            config: Some(config.into()),
            ..v1::ValidateConfig::default()
        };
        let mut question = question.with_copy_check(check);
        question.move_check_to_settings();
        let config = &ConnectorConfig::from(question.config.unwrap());

        self.validated.lock().unwrap().push(json!(config));
        let keys = ["auto.backfill", "change.events.reload", "copy.replaces"].map(|key| (key, Vec::new()));
        let mut answer = Answer {
            config: json!(config),
            keys: keys.into(),
            errors: Vec::new(),
            refusal: None,
            wire: v1::ValidationAnswer::default(),
        };
        answer.keys.insert(TABLES, self.captured(config));
        let mut omitted = self.tables.clone();
        omitted.retain(|name| !answer.keys[TABLES].contains(name));
        answer.keys.insert("table.exclude.list", omitted);
        answer.prepare("");
        for (_, rule) in self
            .rules
            .iter()
            .filter(|(name, _)| config.get("name") == Some(name))
        {
            rule(&mut answer);
        }
        if let Some(refusal) = answer.refusal {
            return Err(refusal);
        }

        if let Some(check) = check {
            let is_wrapped = self.has_wrapped_source && matches!(check, CopyCheck::PrepareSource);
            if !is_wrapped {
                answer.move_to_result(check);
            }
        }
        let info = |(key, values)| json!({"definition": {"name": key}, "value": {"name": key, "recommended_values": values}});
        let configs = Vec::from_iter(answer.keys.into_iter().map(info).chain(answer.errors));
        answer.wire.config_infos_json = json!({"configs": configs}).to_string();
        Ok(Some(answer.wire))
    }

    async fn active_topics(&self, connector: &str) -> Result<Vec<String>, ClusterError> {
        Ok(self
            .topics
            .get(connector)
            .into_iter()
            .flatten()
            .map(ToString::to_string)
            .collect())
    }

    async fn topic_ends(&self, _sink: &str) -> Result<Vec<PartitionEnd>, ClusterError> {
        Ok(self.ends.clone())
    }

    async fn offsets(&self, connector: &str) -> Result<Vec<v1::Offset>, ClusterError> {
        Ok(self.offsets.get(connector).cloned().unwrap_or_default())
    }

    async fn revisions(&self, _connector: &str) -> Result<Vec<Arc<ConnectorConfig>>, ClusterError> {
        Ok(Vec::new())
    }

    async fn apply(&self, connector: &str, step: Step) -> Result<(), ClusterError> {
        let label = format!("{} {connector}", format!("{step:?}").split('(').next().unwrap());
        self.steps.lock().unwrap().push(label.clone());
        if let Some((_, status)) = self.failures.iter().find(|(failing, _)| *failing == label) {
            return Err(failure(*status));
        }
        let mut stored = self.stored.lock().unwrap();
        match step {
            Step::CreateStopped(config) => {
                let (config, state) = (Arc::new(config), TargetState::Stopped);
                stored.insert(connector.to_owned(), StoredConnector { config, state });
            }
            Step::Patch(patch) => {
                let config = Arc::make_mut(&mut stored.get_mut(connector).unwrap().config);
                config.extend(patch);
                *config = config
                    .iter()
                    .filter_map(|(key, value)| Some((key, value?)))
                    .collect();
            }
            Step::Resume => stored.get_mut(connector).unwrap().state = TargetState::Running,
            Step::Delete => drop(stored.remove(connector)),
            Step::AlterOffsets(offsets) => {
                let change =
                    |offset: v1::Offset| format!("{} = {:?}", offset.partition_json, offset.offset_json);
                self.steps.lock().unwrap().extend(offsets.into_iter().map(change));
            }
            Step::ResetOffsets | Step::ResetTarget | Step::AcknowledgeLoss => {}
        }
        Ok(())
    }
}

fn failure(status: u16) -> ClusterError {
    let message = if status == 403 {
        "denied"
    } else {
        "hunter@2 was refused"
    };
    ClusterError {
        status,
        code: None,
        message: message.to_owned(),
    }
}

/// The request for `shop` from [`FROM`] to [`TO`], unless the fields have other values.
fn request(mut fields: Value) -> v1::CreatePipelineRequest {
    let object = fields.as_object_mut().unwrap();
    object.entry("source_url").or_insert(json!(FROM));
    object.entry("target_urls").or_insert(json!([TO]));
    let name = serde_json::from_value(object.remove("name").unwrap_or(json!("shop"))).unwrap();
    v1::CreatePipelineRequest {
        name,
        ..serde_json::from_value(fields).unwrap()
    }
}

/// Every password in these tests has the word `hunter`.
fn finish<T: std::fmt::Debug>(call: impl Future<Output = T>) -> T {
    let result = call.now_or_never().unwrap();
    assert!(!format!("{result:?}").contains("hunter"), "{result:?}");
    result
}

/// A line for each finding.
pub(crate) fn findings(plan: &PipelinePlan) -> String {
    let line = |it: &v1::PipelineFinding| {
        format!(
            "{} {} {}: {} | {}\n",
            it.severity, it.code, it.connector, it.message, it.fix
        )
    };
    plan.findings.iter().map(line).collect()
}

pub(crate) fn actions(plan: &PipelinePlan) -> Vec<&str> {
    plan.connectors
        .iter()
        .map(|connector| connector.action.as_str())
        .collect()
}

pub(crate) fn planned(plan: &PipelinePlan, name: &str) -> Value {
    let connector = plan
        .connectors
        .iter()
        .find(|connector| connector.name == name)
        .unwrap();
    connector
        .config
        .iter()
        .map(|setting| (setting.key.clone(), setting.value.clone()))
        .collect()
}

#[track_caller]
pub(crate) fn assert_valid(plan: &PipelinePlan, parts: &[&str]) {
    let text = findings(plan);
    assert!(
        plan.is_valid && parts.iter().all(|part| text.contains(part)),
        "{parts:?}: {text}"
    );
}

#[track_caller]
pub(crate) fn assert_refused(plan: &PipelinePlan, parts: &[&str]) {
    let text = findings(plan);
    assert!(
        !plan.is_valid && parts.iter().all(|part| text.contains(part)),
        "{parts:?}: {text}"
    );
}

#[track_caller]
pub(crate) fn assert_has(config: &Value, expected: &Value) {
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&config[key], value, "{key}");
    }
}
