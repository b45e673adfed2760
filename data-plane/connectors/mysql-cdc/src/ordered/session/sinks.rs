//! Compares the sinks' positions with the stream's, at each check that the stream passes.

use tokio::time::Instant;
use towpath_connect::copy::CopyReport;

use super::spread::SinkSpread;

/// What the sinks reported at the last check.
///
/// The stream counts as replaying until at least one sink has reported in this run, every sink has done so, and no sink
/// is ahead of the stream.
pub(super) struct SinkPositions {
    is_replaying: bool,
    is_any_ahead: bool,
    spread: SinkSpread,
}

impl SinkPositions {
    pub(super) fn new() -> Self {
        Self {
            is_replaying: true,
            is_any_ahead: false,
            spread: SinkSpread::default(),
        }
    }

    /// Whether a sink may be ahead of the stream. Such a sink must be able to compare its lineage with the stream's.
    pub(super) fn is_replaying(&self) -> bool {
        self.is_replaying
    }

    /// Whether a sink has more transactions than the server had at the last check.
    pub(super) fn is_any_ahead(&self) -> bool {
        self.is_any_ahead
    }

    /// Compares the reports with the stream's `run` and `position`. Returns the reports of the sinks that follow this
    /// run and keep up with the fastest sink.
    pub(super) fn observe<'r>(
        &mut self,
        reports: &'r [CopyReport],
        run: u64,
        position: u64,
    ) -> Vec<&'r CopyReport> {
        let mut sinks: Vec<_> = reports
            .iter()
            .filter(|report| report.run == run && report.has_catalog)
            .collect();
        self.is_any_ahead = sinks.iter().any(|sink| sink.position > position);
        self.is_replaying = self.is_any_ahead || sinks.len() < reports.len().max(1);

        self.spread.remove_lagging(&mut sinks, Instant::now());
        sinks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_replays_until_all_sinks_follow_its_run_and_none_is_ahead() {
        let report = |run, position| CopyReport {
            run,
            position,
            has_catalog: true,
            ..CopyReport::default()
        };
        let mut sinks = SinkPositions::new();
        assert!(sinks.is_replaying());

        for (reports, is_replaying, is_any_ahead) in [
            (vec![], true, false),
            (vec![report(2, 10), report(1, 99)], true, false),
            (vec![report(2, 10), report(2, 11)], true, true),
            (vec![report(2, 10), report(2, 9)], false, false),
        ] {
            sinks.observe(&reports, 2, 10);
            assert_eq!(sinks.is_replaying(), is_replaying, "{reports:?}");
            assert_eq!(sinks.is_any_ahead(), is_any_ahead, "{reports:?}");
        }
    }
}
