//! Determines which sinks keep up with the fastest one. It compares sequence numbers rather than commit times, because
//! commit times stop advancing while a table is stale.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::copy::CopyReport;

/// A sink that is this far behind another does not delay a refresh.
const MAX_SPREAD: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct SinkSpread {
    /// The fastest sink's run and sequence at each call within [`MAX_SPREAD`].
    recent: VecDeque<(Instant, (u64, u64))>,
    /// The newest sample that is older than [`MAX_SPREAD`]. A sink that has not reached it is lagging.
    required: (u64, u64),
}

impl SinkSpread {
    pub(super) fn remove_lagging(&mut self, sinks: &mut Vec<&CopyReport>, now: Instant) {
        let progress = |sink: &&CopyReport| (sink.run, sink.sequence);
        let fastest = sinks.iter().map(progress).max().unwrap_or_default();
        self.recent.push_back((now, fastest));
        while let Some((_, sample)) = self.recent.pop_front_if(|(time, _)| now - *time >= MAX_SPREAD) {
            self.required = sample;
        }
        sinks.retain(|sink| progress(sink) >= self.required.min(fastest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_sink_is_ignored_after_a_minute_unless_it_is_the_fastest() {
        let start = Instant::now();
        let mut spread = SinkSpread::default();
        for (second, run, sequences, expected) in [
            (0, 1, [5, 6], 2),
            (59, 1, [5, 65], 2),
            (60, 1, [5, 66], 1),
            (61, 1, [5, 5], 2),
            (62, 2, [1, 2], 2),
        ] {
            let reports = sequences.map(|sequence| CopyReport {
                run,
                sequence,
                ..CopyReport::default()
            });
            let mut sinks: Vec<_> = reports.iter().collect();
            spread.remove_lagging(&mut sinks, start + Duration::from_secs(second));
            assert_eq!(sinks.len(), expected, "after {second} s");
        }
    }
}
