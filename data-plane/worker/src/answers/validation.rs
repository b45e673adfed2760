//! Validates a connector configuration, and computes the warnings for a stored one.

mod topics;

use std::time::Duration;

use tokio::time::Instant;
use towpath_config::validation::{
    Options, Request, SettingsCheck, Validation, ValidationError, Warning, WarningKind, WorkerContext,
    validate_with,
};
use towpath_connect::error::Chain;
use towpath_connect::{LookupError, PluginKind};
use towpath_plugin_catalog::CONNECTOR_CLASS;
use towpath_types::copy::check::SourcePreparation;
use towpath_types::copy::check_settings;
use towpath_types::debezium::topics::CHECK;
use towpath_types::{ErrorCode, Implementation};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::records::sample::{SAMPLE_TOPICS, SampleRequest};
use super::{Answering, error, rejection};
use crate::session::config_map;

/// The timeout for sampling records. It is short enough that the response reaches a client with the default timeout of
/// 90 seconds.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(30);

impl Answering {
    pub(super) async fn validate(&self, mut question: v1::ValidateConfig, timeout: Duration) -> Answer {
        let began = Instant::now();
        let checks_target = question.check_target.is_some();
        // Move the check's options into the settings, because a plugin's validation takes only a configuration.
        question.move_check_to_settings();

        let mut raw = config_map(question.config.unwrap_or_default());
        let sample_topics = raw.remove(SAMPLE_TOPICS);
        let new_topics = raw.remove(CHECK);
        if let Err(cause) = self.environment.check_transport(&raw) {
            return rejection(ErrorCode::NeedsKafka, &Chain(&cause).to_string(), None);
        }
        let resolved = match self.environment.resolved_unchecked(&raw) {
            Ok(resolved) => resolved,
            Err(cause) => return error(400, Chain(&cause).to_string()),
        };

        let request = Request {
            raw: &raw,
            resolved: &resolved.config,
            timeout,
        };
        let options = Options {
            kept: question.implementation.parse().ok(),
            accepted_keys: &question.accepted_keys,
            worker: self.worker_context(),
            tenant: self.environment.tenant.as_deref(),
        };
        let plugins = self.environment.plugins.set.current();
        let mut validation = match validate_with(options, request, &plugins, &self.defaults).await {
            Ok(validation) => validation,
            Err(refused @ ValidationError::UnknownClass(LookupError::NotFound { .. })) => {
                // If the name resolves, it is the Java class of a native connector that is missing.
                let name = resolved.config.get(CONNECTOR_CLASS).unwrap_or_default();
                let fix = plugins
                    .find_connector(name)
                    .map(|native| plugins.advice(native.class));
                return rejection(ErrorCode::UnknownClass, &refused.to_string(), fix.ok().as_deref());
            }
            Err(refused) => return error(u32::from(refused.status()), refused.to_string()),
        };

        if let Some(topics) = sample_topics.filter(|_| validation.infos.error_count == 0) {
            let request = SampleRequest {
                raw: raw.clone(),
                topics,
                is_sink: validation.kind != PluginKind::Source,
            };
            let remaining = timeout.saturating_sub(began.elapsed());
            validation
                .warnings
                .extend(self.sample(request, remaining.min(SAMPLE_TIMEOUT)).await);
        }
        if let Some(list) =
            new_topics.filter(|_| validation.infos.error_count == 0 && validation.kind == PluginKind::Source)
        {
            let remaining = timeout.saturating_sub(began.elapsed()).min(SAMPLE_TIMEOUT);
            validation
                .warnings
                .extend(topics::check(&self.environment, &resolved.config, &list, remaining).await);
        }

        // Connect only for a valid source. A sink's server is identified only when a repair needs its identity.
        let may_connect = validation.infos.error_count == 0 && validation.kind == PluginKind::Source;
        let probed = validation.probed_claims.take();
        let claims = self.claims(&resolved.config, may_connect, probed).await;

        let preparation = question
            .prepare_source
            .and_then(|_| take_preparation(&mut validation));
        let mut answer = encode_validation(validation, claims);
        answer.prepared_source = preparation.map(|preparation| Box::new(preparation.into()));
        if checks_target {
            let result = v1::CheckTargetResult::take_from_warnings(&mut answer.warnings);
            answer.checked_target = Some(Box::new(result));
        }
        Answer::Validated(answer)
    }

    pub(super) fn check_settings(&self, question: v1::CheckSettings) -> Answer {
        let raw = config_map(question.config.unwrap_or_default());
        // Ignore a config provider error here, because the connector's status already shows it.
        let resolved = self.environment.resolved_unchecked(&raw).ok();
        let check = SettingsCheck {
            raw: &raw,
            resolved: resolved.as_ref().map(|resolved| &resolved.config),
            plugins: &self.environment.plugins.set.current(),
            worker: self.worker_context(),
        };
        let warnings = check.warnings().into_iter().map(encode).collect();
        Answer::SettingsChecked(v1::ConfigWarnings { warnings })
    }

    fn worker_context(&self) -> WorkerContext<'_> {
        WorkerContext {
            config: Some(&self.environment.plugins.worker),
            clients: Some(&*self.environment.clients),
            is_exactly_once: self.defaults.exactly_once_source,
        }
    }
}

/// Takes the source's preparation from the validation. Also removes its copy from the recommended values, where it
/// would double the size of a large answer.
fn take_preparation(validation: &mut Validation) -> Option<SourcePreparation> {
    let preparation = validation.preparation.take()?;

    let mut values = validation
        .infos
        .configs
        .iter_mut()
        .filter_map(|info| info.value.as_mut());
    if let Some(value) = values.find(|value| value.name == check_settings::PREPARATION) {
        value.recommended_values.clear();
    }
    Some(*preparation)
}

fn encode_validation(validation: Validation, claims: v1::ResourceClaims) -> v1::ValidationAnswer {
    v1::ValidationAnswer {
        config_infos_json: serde_json::to_string(&validation.infos).expect("the answer has a JSON form"),
        error_count: i32::try_from(validation.infos.error_count).unwrap_or(i32::MAX),
        errors: validation.infos.errors().map(str::to_owned).collect(),
        kind: match validation.kind {
            PluginKind::Source => v1::ConnectorKind::Source,
            _ => v1::ConnectorKind::Sink,
        }
        .into(),
        class: validation.class.to_owned(),
        implementation: validation
            .implementation
            .map_or("", Implementation::as_str)
            .to_owned(),
        warnings: validation.warnings.into_iter().map(encode).collect(),
        claims: Some(claims),
        causes: validation.causes.into_iter().map(encode_cause).collect(),
        prepared_source: None,
        checked_target: None,
    }
}

fn encode_cause((code, message): (&str, String)) -> v1::ValidationCause {
    v1::ValidationCause {
        code: code.to_owned(),
        message,
    }
}

fn encode(warning: Warning) -> v1::ConfigWarning {
    let kind = match warning.kind {
        WarningKind::Unknown => v1::ConfigWarningKind::Unknown,
        WarningKind::Advisory => v1::ConfigWarningKind::Advisory,
        WarningKind::Blocking => v1::ConfigWarningKind::Blocking,
        WarningKind::Unresolved => v1::ConfigWarningKind::Unresolved,
        WarningKind::Worker => v1::ConfigWarningKind::Worker,
    };
    v1::ConfigWarning {
        key: warning.key,
        message: warning.message,
        kind: kind.into(),
    }
}
