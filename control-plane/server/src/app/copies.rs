//! The status of ordered copies, and resync requests.

use http::StatusCode;
use towpath_raft::Reads as _;
use towpath_rest::backfill::BackfillRequest;
use towpath_types::ConnectorKind;
use towpath_types::copy::ORDERED;
use towpath_wire::v1;
use towpath_wire::v1::reported_table::{Load, State};

use super::App;
use super::backfill::Signal;
use crate::clock::now_ms;
use crate::copies::{SinkReport, last_resync, shown_load, sinks_of, source_name};
use crate::error::ApiError;

impl App {
    pub(crate) async fn copy_status(&self, name: &str) -> Result<v1::CopyStatus, ApiError> {
        let found = self.read(|state| {
            let source = source_name(state.connector(name)?).map(str::to_owned);
            let report = self.node.directory.copies.get(state, name);
            let judged = report.map(|report| (report.knows_tables(state), report.is_complete(state), report));
            Some((source, judged))
        });
        let (source, report) = found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;

        let unreported = v1::CopyStatus {
            sink: name.to_owned(),
            source: source.ok_or_else(|| {
                bad_request(format!("connector {name} is not a sink with `{ORDERED}=true`"))
            })?,
            ..v1::CopyStatus::default()
        };
        let Some((has_all_tables, is_complete, report)) = report else {
            return Ok(unreported);
        };

        let source_time_ms = report.source_time_ms();
        Ok(v1::CopyStatus {
            is_reported: true,
            has_all_tables,
            is_complete,
            // Between a run's start and its catalog, the tables' states are still those from before the request.
            resync_id: if has_all_tables {
                report.progress.request
            } else {
                0
            },
            source_time_ms,
            lag_ms: source_time_ms.map(|time| now_ms().saturating_sub(time.unsigned_abs())),
            activity: report.progress.activity.clone(),
            tables: self.table_statuses(name, &report),
            ..unreported
        })
    }

    pub(super) fn table_statuses(&self, sink: &str, report: &SinkReport) -> Vec<v1::CopyTable> {
        let mut tables = Vec::from_iter(report.tables.iter().map(|table| table_status(report, table)));
        for table in &mut tables {
            for reason in table.reason.iter_mut().chain(&mut table.restart_reason) {
                *reason = self.with_visible_keys(sink, reason);
            }
        }
        tables.sort_by(|one, other| one.name.cmp(&other.name));
        tables
    }

    pub(crate) async fn resync(
        &self,
        name: &str,
        tables: Vec<String>,
    ) -> Result<v1::ResyncResponse, ApiError> {
        let (known, source) = self.stored_connector(name).await?;
        if source.kind != ConnectorKind::Source || !source.config.is_ordered_copy() {
            let fix = match source_name(&source) {
                Some(source) => format!("resync its source \"{source}\""),
                None => "use `kcctl backfill` or `kcctl verify --repair`".to_owned(),
            };
            return Err(bad_request(format!(
                "connector {name} is not a source with `{ORDERED}=true`: {fix}"
            )));
        }

        let directory = &self.node.directory;
        let tenants = directory.tenants.current();
        let (id, sinks) = self.node.store.read_local(|state| {
            let sinks = sinks_of(state, &tenants, (&known, &source));
            // Take the earlier request IDs into account, because an earlier leader's clock may have been ahead.
            let reports = sinks
                .iter()
                .filter_map(|sink| directory.copies.get(state, sink.as_str()));
            let id = reports
                .map(|report| report.progress.request)
                .chain([last_resync(state, (&known, &source))])
                .map(|id| id.saturating_add(1))
                .fold(now_ms(), u64::max);
            let visible = sinks.iter().filter(|sink| self.permit.may_view(sink.as_str()));
            (id, visible.map(ToString::to_string).collect())
        });

        let request = BackfillRequest {
            tables,
            condition: None,
            cancel: false,
        };
        let target = self
            .signal(
                name,
                Signal {
                    request,
                    resync_id: Some(id),
                },
            )
            .await?;

        Ok(v1::ResyncResponse {
            id,
            target_state: target.to_string(),
            sinks,
        })
    }
}

fn table_status(report: &SinkReport, table: &v1::ReportedTable) -> v1::CopyTable {
    let load = report.loads.get(&table.id);
    let filled = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    v1::CopyTable {
        name: table.name.clone(),
        state: String::from(match table.state() {
            State::Loading | State::Unspecified => "LOADING",
            State::Live => "LIVE",
            State::Parked => "PARKED",
        }),
        load: String::from(match shown_load(table) {
            Load::Unspecified => "NONE",
            Load::Wanted => "WANTED",
            Load::Receiving => "RECEIVING",
        }),
        loaded_rows: table.loaded_rows,
        estimated_rows: Some(table.estimated_rows).filter(|rows| *rows > 0),
        restarts: Some(table.restarts).filter(|count| *count > 0),
        restart_reason: filled(&table.restart_reason),
        reason: filled(&table.reason),
        fix: filled(&table.fix),
        behind_since_ms: (table.behind_since != 0).then_some(table.behind_since / 1000),
        changed_values: table.changed.clone(),
        remaining_ms: load.and_then(|load| load.remaining_ms(table.loaded_rows, table.estimated_rows)),
    }
}

fn bad_request(message: String) -> ApiError {
    ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message,
    }
}
