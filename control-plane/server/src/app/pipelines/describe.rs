//! Lists and describes pipelines. A list comes from the leader's memory.

mod urls;

use std::cmp::Reverse;

use http::StatusCode;
use towpath_pipelines::members::Members;
use towpath_rest::shell_word;
use towpath_state::ClusterState;
use towpath_types::{Protocol, TargetState};
use towpath_wire::v1;

pub(super) use self::urls::default_schema;
use crate::app::App;
use crate::app::slots::stopped_slot;
use crate::error::ApiError;
use crate::guard::Role;
use crate::health::Verdicts;
use crate::pipeline_status::Link;
use crate::pipelines::pipelines_in;

const UNKNOWN: &str = "UNKNOWN";

impl App {
    pub(crate) async fn list_pipelines(&self) -> Result<v1::ListPipelinesResponse, ApiError> {
        let directory = &self.node.directory;
        self.read(|state| {
            let verdicts = Verdicts::new(state, directory);
            let pipelines = pipelines_in(state, &directory.tenants.current())
                .iter()
                .filter(|members| members.connectors().all(|name| self.permit.may_view(name)))
                .filter_map(|members| Some(self.pipeline_summary(state, &verdicts, members)?.0))
                .collect();
            v1::ListPipelinesResponse {
                pipelines,
                supports_shaping: true,
                supports_column_rules: true,
                protocol: Protocol::CURRENT.get(),
            }
        })
        .await
    }

    pub(crate) async fn describe_pipeline(&self, name: &str) -> Result<v1::Pipeline, ApiError> {
        let members = self.pipeline_members(name, Role::Viewer).await?;
        let directory = &self.node.directory;
        let found = self.read(|state| {
            let (mut pipeline, links) =
                self.pipeline_summary(state, &Verdicts::new(state, directory), &members)?;
            for target in &mut pipeline.targets {
                let report = directory.copies.get(state, &target.sink);
                target.tables = report.map_or_default(|report| self.table_statuses(&target.sink, &report));
                if target.tables.is_empty() && is_failing(&pipeline.reasons, &target.sink) {
                    let names = directory.copies.last_table_names(&target.sink);
                    target.tables = names.into_iter().map(unknown_table).collect();
                }
            }
            Some((pipeline, links))
        });
        let (mut pipeline, links) = found.await?.ok_or_else(|| ApiError::Refused {
            status: StatusCode::NOT_FOUND,
            message: format!("Pipeline {name} not found"),
        })?;

        for (target, link) in pipeline.targets.iter_mut().zip(&links) {
            if link.is_default_format() {
                Box::pin(link.describe(directory, target)).await;
            }
            if let Some(last) = &mut target.last_verification {
                Box::pin(self.add_worker_error(&members.source, last)).await;
            }
        }
        Ok(with_totals(pipeline))
    }

    /// Returns the pipeline's summary, and the link of each target.
    fn pipeline_summary(
        &self,
        state: &ClusterState,
        verdicts: &Verdicts<'_>,
        members: &Members,
    ) -> Option<(v1::Pipeline, Vec<Link>)> {
        let health = |name: &str| self.visible_verdict(verdicts, state.connector_info(name)?.name);
        let source = state.connector(&members.source)?;
        let mut healths = vec![health(&members.source)?];
        let mut targets = Vec::new();
        let mut links = Vec::new();

        for mut sink in members.sinks.iter().filter_map(|sink| health(sink)) {
            let link = Link::new(state, &self.node.directory, &members.name, [&healths[0], &sink])?;
            if link.sink.config.is_ordered_copy() != members.is_ordered {
                sink.reasons = vec![other_format(&members.name)];
            }
            targets.push(self.pipeline_target(state, members, &sink.name, &link));
            links.push(link);
            healths.push(sink);
        }

        if links.is_empty() {
            healths[0].reasons.insert(0, no_sink(&members.name));
        }
        if !source.config.contains_key(towpath_schedule::SCHEDULE) {
            promote_stopped_slot(state, members, &mut healths[0]);
        }

        let has_state = |wanted: &TargetState| {
            // During a backfill request, use the state that the source will return to, because the request stops the
            // source for a moment.
            let own = source
                .backfill
                .as_ref()
                .map_or_else(|| source.user_state(), |request| request.target);
            own == *wanted || links.iter().any(|link| link.sink.user_state() == *wanted)
        };
        let idle = [TargetState::Stopped, TargetState::Paused]
            .into_iter()
            .find(has_state);

        let reasons = findings(healths);
        let worst = reasons.first().map(|reason| reason.severity.as_str());
        let url = urls::source(&source.config, default_schema(state, members).as_deref());
        let pipeline = v1::Pipeline {
            name: members.name.clone(),
            ordered: members.is_ordered,
            source: members.source.clone(),
            source_url: url_text(url),
            verdict: worst
                .filter(|worst| *worst != "NOTICE")
                .unwrap_or("HEALTHY")
                .to_owned(),
            reasons,
            state: idle.unwrap_or(TargetState::Running).to_string(),
            targets,
            ..v1::Pipeline::default()
        };
        Some((with_totals(pipeline), links))
    }

    fn pipeline_target(
        &self,
        state: &ClusterState,
        members: &Members,
        sink: &str,
        link: &Link,
    ) -> v1::PipelineTarget {
        let directory = &self.node.directory;
        let report = directory.copies.get(state, sink).filter(|_| members.is_ordered);
        let verifications = state
            .verifications(&members.source)
            .into_iter()
            .flat_map(|own| &own.recent);
        let own = verifications.filter(|one| one.request.sink.as_deref() == Some(sink));
        let last = own.max_by_key(|one| one.number);

        v1::PipelineTarget {
            sink: sink.to_owned(),
            url: url_text(urls::target(&link.sink.config)),
            lag_ms: link.lag_ms(directory),
            is_complete: match &report {
                Some(report) => report.is_complete(state),
                None => link.is_complete(directory),
            },
            activity: match report {
                Some(report) if report.progress.activity.is_some() || report.knows_tables(state) => {
                    report.progress.activity.clone()
                }
                Some(_) => Some("waiting for the source's list of tables".to_owned()),
                None => members
                    .is_ordered
                    .then(|| "waiting for the sink to run".to_owned()),
            },
            last_verification: last.map(|one| self.verification_summary(&members.source, one)),
            ..v1::PipelineTarget::default()
        }
    }
}

/// Viewers get the URL too: it has no credentials, and the errors that they may read name the same address.
fn url_text((scheme, place): urls::Url) -> String {
    format!("{scheme}://{place}")
}

/// Returns a table of a sink that has failed, and therefore no longer reports.
fn unknown_table(name: String) -> v1::CopyTable {
    v1::CopyTable {
        name,
        state: UNKNOWN.to_owned(),
        load: "NONE".to_owned(),
        ..v1::CopyTable::default()
    }
}

fn is_failing(reasons: &[v1::PipelineFinding], connector: &str) -> bool {
    reasons
        .iter()
        .any(|reason| reason.connector == connector && reason.severity == "FAILING")
}

/// Derives the pipeline's figures from its targets. No table counts as live while the source or its sink is failing,
/// because a sink's report does not change during an outage.
fn with_totals(mut pipeline: v1::Pipeline) -> v1::Pipeline {
    let is_source_failing = is_failing(&pipeline.reasons, &pipeline.source);
    for target in &mut pipeline.targets {
        if is_source_failing || is_failing(&pipeline.reasons, &target.sink) {
            target.is_complete = false;
            for table in target.tables.iter_mut().filter(|table| table.state == "LIVE") {
                UNKNOWN.clone_into(&mut table.state);
            }
        }
    }

    let targets = &pipeline.targets;
    // The pipeline's lag is unknown if any target's lag is, because that target may be the slowest.
    let lags: Option<Vec<_>> = targets.iter().map(|target| target.lag_ms).collect();
    v1::Pipeline {
        lag_ms: lags.into_iter().flatten().max(),
        is_complete: !targets.is_empty() && targets.iter().all(|target| target.is_complete),
        ..pipeline
    }
}

/// Returns the connectors' findings, the most severe first.
fn findings(healths: Vec<v1::ConnectorHealth>) -> Vec<v1::PipelineFinding> {
    let mut reasons = Vec::new();
    for health in healths {
        reasons.extend(
            health
                .reasons
                .into_iter()
                .map(|reason| (health.name.clone(), reason)),
        );
    }
    reasons.sort_by_key(|(_, reason)| Reverse(reason.severity));

    let finding = |(connector, reason): (String, v1::HealthReason)| v1::PipelineFinding {
        severity: String::from(match reason.severity() {
            v1::Severity::Failing => "FAILING",
            v1::Severity::Degraded | v1::Severity::Unspecified => "DEGRADED",
            v1::Severity::Notice => "NOTICE",
        }),
        code: reason.code,
        connector,
        key: reason.key.unwrap_or_default(),
        field: String::new(),
        message: towpath_pipelines::with_globs(&reason.message),
        fix: reason.fix,
    };
    reasons.into_iter().map(finding).collect()
}

/// Makes the slot of a stopped source a problem of its pipeline. A failed deletion leaves a pipeline in this state.
fn promote_stopped_slot(state: &ClusterState, members: &Members, source: &mut v1::ConnectorHealth) {
    let notice = stopped_slot(state, &members.source);
    let found = source
        .reasons
        .iter_mut()
        .find(|reason| Some(&**reason) == notice.as_ref());
    if let Some(reason) = found {
        let name = shell_word(&members.name);
        reason.set_severity(v1::Severity::Degraded);
        reason.fix =
            format!("run `kcctl resume {name}`, or drop the slot with `kcctl delete pipeline {name}`");
    }
}

fn no_sink(name: &str) -> v1::HealthReason {
    let name = shell_word(name);
    let fix = format!(
        "repeat `kcctl replicate` with `--dry-run`, pass its output to `kcctl apply`, and run `kcctl resync {name}`; or \
         run `kcctl delete pipeline {name}`"
    );
    failing("no-sink", "the pipeline has no sink, so nothing is copied", fix)
}

fn other_format(name: &str) -> v1::HealthReason {
    let fix = format!(
        "finish the switch with `kcctl patch pipeline {} --ordered`",
        shell_word(name)
    );
    failing(
        "other-format",
        "the sink and its source have different formats, so the copy gets no changes",
        fix,
    )
}

fn failing(code: &str, message: &str, fix: String) -> v1::HealthReason {
    v1::HealthReason {
        code: code.to_owned(),
        severity: v1::Severity::Failing.into(),
        message: message.to_owned(),
        fix,
        ..v1::HealthReason::default()
    }
}
