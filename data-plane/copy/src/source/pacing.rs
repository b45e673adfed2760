//! Sizes the load window (the load data in flight) so that live changes wait only briefly behind loaded rows. As in
//! TCP's BBR, the window follows the measured rate, and allows for the base latency, which is not caused by queueing.

use std::time::Duration;

use tokio::time::Instant;

/// How long data should queue at the sink. Shorter queues would make its transactions inefficiently small.
const QUEUE_TIME: Duration = Duration::from_millis(250);
/// The smallest window, which has about three chunks of rows.
const MIN_BYTES: usize = 1 << 20;
/// The number of round trips after which the base latency is measured again. A measurement costs about three round
/// trips.
const PROBE_ROUNDS: u32 = 80;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    window_bytes: usize,
    /// The time from sending data until a sink reports it as processed, when there is no queue.
    base_latency: Duration,
    /// When the window was last reset to empty the queue. Only such a *probe* can find a higher base latency.
    probed_at: Option<Instant>,
}

impl Pacing {
    pub(super) fn window_bytes(&self) -> usize {
        self.window_bytes.max(MIN_BYTES)
    }

    /// Notes that `bytes` were in flight at `sent_at`, and that the sink has now reported all of them as processed.
    pub(super) fn measure(&mut self, bytes: usize, sent_at: Instant, now: Instant) {
        let probed_at = *self.probed_at.get_or_insert(now);
        if sent_at < probed_at {
            return;
        }
        let latency = now - sent_at;
        if self.window_bytes == 0 || latency < self.base_latency {
            self.base_latency = latency;
        }
        let goal = QUEUE_TIME + 2 * self.base_latency;
        let fitting = bytes as u128 * goal.as_micros() / latency.as_micros().max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        self.window_bytes = if latency > goal {
            self.window_bytes.min(fitting)
        } else {
            self.window_bytes.max(fitting.min(2 * bytes))
        };
        if self.window_bytes < MIN_BYTES || now >= probed_at + goal * PROBE_ROUNDS {
            self.window_bytes = 0;
            self.probed_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const CHUNK_BYTES: usize = 384 << 10;
    /// The most chunks in one poll of a sink, and so in one transaction.
    const POLL_CHUNKS: usize = 10;

    /// The costs of a simulated sink.
    #[derive(Clone, Copy, Debug)]
    struct Millis {
        chunk: u64,
        commit: u64,
        report: u64,
    }

    /// Simulates four minutes. Returns the number of chunks in the last three minutes, and the longest time that one of
    /// them waited for a commit.
    fn simulate(mut pacing: Option<&mut Pacing>, costs: Millis, start: Instant) -> (usize, u64) {
        let instant = |ms| start + Duration::from_millis(ms);
        let mut queue = VecDeque::new();
        let mut reports = VecDeque::new();
        let mut in_flight = 0;
        let mut busy_until = 0;
        let mut chunks = 0;
        let mut longest_ms = 0;

        for now in 0..240_000 {
            if let Some((_, count, (sent_at, bytes))) = reports.pop_front_if(|(at, _, _)| *at <= now) {
                in_flight -= count * CHUNK_BYTES;
                if let Some(pacing) = &mut pacing {
                    pacing.measure(bytes, instant(sent_at), instant(now));
                }
            }

            if now % 4 == 0
                && in_flight
                    < pacing
                        .as_deref()
                        .map_or(usize::MAX, Pacing::window_bytes)
                        .min(32 << 20)
            {
                in_flight += CHUNK_BYTES;
                queue.push_back((now, in_flight));
            }

            let count = queue.len().min(POLL_CHUNKS);
            if now >= busy_until && count > 0 {
                busy_until = now + costs.commit + costs.chunk * count as u64;
                reports.push_back((busy_until + costs.report, count, queue[count - 1]));
                if now >= 60_000 {
                    chunks += count;
                    longest_ms = longest_ms.max(busy_until - queue[0].0);
                }
                queue.drain(..count);
            }
        }

        (chunks, longest_ms)
    }

    #[test]
    fn window_keeps_the_throughput_and_a_short_queue_while_conditions_change() {
        let mut pacing = Pacing::default();
        let mut start = Instant::now();
        for (chunk, commit, report, max_wait_ms) in [
            (12, 5, 20, 600),
            (40, 5, 20, 700),
            (12, 100, 20, 1000),
            (40, 100, 20, 1200),
            (40, 5, 1000, 2000),
            (40, 5, 20, 700),
        ] {
            let costs = Millis {
                chunk,
                commit,
                report,
            };
            let (chunks, longest_ms) = simulate(Some(&mut pacing), costs, start);
            let (unpaced, _) = simulate(None, costs, start);
            start += Duration::from_mins(4);
            assert!(chunks * 10 >= unpaced * 9, "{costs:?}: {chunks} of {unpaced}");
            assert!(longest_ms <= max_wait_ms, "{costs:?}: {longest_ms} ms");
        }
    }
}
