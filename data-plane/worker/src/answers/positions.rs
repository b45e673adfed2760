//! Reports how far the tasks of a pipeline have come, from memory.

use towpath_connect::metrics::CapturedTable;
use towpath_runtime::diagnostics::UnitActivity;
use towpath_runtime::meter::TaskMeter;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::load::{millis, progress};
use super::{Answering, masked};

impl Answering {
    pub(super) fn positions(&self, question: &v1::CheckPositions) -> Answer {
        let is_wanted = |activity: &&UnitActivity| {
            let own = activity.unit.connector_name().as_str();
            question.connectors.iter().any(|name| name == own)
        };
        let position = |activity: &UnitActivity| {
            let (settled, at) = activity.meter.settled()?;
            let stats = activity.meter.stats();
            Some(v1::TaskPosition {
                unit: Some((&activity.unit).into()),
                epoch: activity.spec.as_ref()?.epoch.get(),
                settled,
                age_ms: millis(at.elapsed()),
                backlog: stats.lag,
                partitions: stats.partitions,
                capture: capture(&activity.meter, question),
            })
        };
        let activities = self.environment.diagnostics.activities();
        let tasks = activities.iter().filter(is_wanted).filter_map(position).collect();
        Answer::Positions(v1::TaskPositions { tasks })
    }
}

fn capture(meter: &TaskMeter, question: &v1::CheckPositions) -> Option<v1::CaptureStatus> {
    let metrics = meter.source_metrics()?;
    let status = metrics.capture_status()?;
    // Add the records read before the plugin's last start. The plugin counts from its own start, but an epoch spans
    // automatic restarts.
    let in_epoch = |position: u64| meter.read_before_start() + position;
    let table = |table: CapturedTable| v1::CapturedTable {
        name: table.name,
        rows: table.rows,
        loaded_at: table.loaded_at.map(in_epoch),
        withheld: table.withheld.map(|reason| masked(&reason).into_owned()),
    };
    let tables = question.with_tables.then(|| metrics.captured_tables());
    Some(v1::CaptureStatus {
        lag_ms: status.lag.map(millis),
        loaded_at: status.loaded_at.map(in_epoch),
        has_withheld: status.has_withheld,
        has_all_tables: status.has_all_tables,
        tables: tables.into_iter().flatten().map(table).collect(),
        snapshot: progress(metrics.progress()).snapshot,
    })
}
