//! The latest load samples of the cluster and of each connector, in bounded memory. No I/O.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use towpath_telemetry::metrics::number;
use towpath_types::{ConnectorName, UnitId, WorkerId};
use towpath_wire::v1;

/// The number of samples kept, which is one hour at the default interval. A connector's samples take 120 × 24 bytes, so
/// 10,000 connectors take 29 MB.
const KEPT_SAMPLES: usize = 120;

/// A chart value, or NaN if it is unknown. It takes half the memory of an `Option<f32>`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Figure(f32);

impl Default for Figure {
    fn default() -> Self {
        Self(f32::NAN)
    }
}

impl Figure {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "seven digits are enough for a chart"
    )]
    fn new(value: Option<f64>) -> Self {
        value.map_or_else(Self::default, |value| Self(value as f32))
    }

    pub(crate) fn get(self) -> Option<f32> {
        (!self.0.is_nan()).then_some(self.0)
    }

    fn add(&mut self, other: Self) {
        if let Some(value) = other.get() {
            self.0 = self.get().unwrap_or_default() + value;
        }
    }
}

/// The load of a task, or the sum of several.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Figures {
    pub(crate) source_rate: Figure,
    pub(crate) sink_rate: Figure,
    pub(crate) lag: Figure,
    pub(crate) error_rate: Figure,
    pub(crate) row_rate: Figure,
    /// The lag of a pipeline's sink, or the highest of several.
    pub(crate) lag_ms: Figure,
}

impl Figures {
    pub(super) fn from_task(is_sink: bool, load: &v1::TaskLoad, rates: Option<Rates>) -> Self {
        // The task's own rate covers only the last seconds, so it misses the bursts between two samples.
        let delivered = rates.map_or(load.out_per_second, |rates| rates.delivered);
        Self {
            source_rate: Figure::new((!is_sink).then_some(delivered)),
            sink_rate: Figure::new(is_sink.then_some(delivered)),
            lag: Figure::new(load.lag.map(number)),
            error_rate: Figure::new(rates.map(|rates| rates.errors)),
            row_rate: Figure::new(load.rows_per_second),
            lag_ms: Figure::default(),
        }
    }

    pub(super) fn from_lag(lag: u64) -> Self {
        Self {
            lag: Figure::new(Some(number(lag))),
            ..Self::default()
        }
    }

    pub(super) fn set_lag_ms(&mut self, lag_ms: Option<u64>) {
        self.lag_ms = Figure::new(lag_ms.map(number));
    }

    pub(super) fn add(&mut self, other: Self) {
        self.source_rate.add(other.source_rate);
        self.sink_rate.add(other.sink_rate);
        self.lag.add(other.lag);
        self.error_rate.add(other.error_rate);
        self.row_rate.add(other.row_rate);
        // `max` ignores NaN.
        self.lag_ms.0 = self.lag_ms.0.max(other.lag_ms.0);
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) at_ms: u64,
    pub(crate) figures: Figures,
}

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The totals, oldest first. They still include connectors that were deleted later.
    cluster: VecDeque<Sample>,
    /// The series by connector. Each ends at the newest sample of `cluster`, and a new connector's series is shorter.
    connectors: HashMap<ConnectorName, VecDeque<Figures>>,
}

impl Window {
    /// Adds a sample, and drops the series of the connectors that it does not list.
    pub(super) fn push(&mut self, at_ms: u64, connectors: HashMap<ConnectorName, Figures>) {
        self.connectors.retain(|name, _| connectors.contains_key(name));
        let mut total = Figures::default();
        for (name, figures) in connectors {
            total.add(figures);
            push_bounded(self.connectors.entry(name).or_default(), figures);
        }
        let figures = total;
        push_bounded(&mut self.cluster, Sample { at_ms, figures });
    }

    pub(super) fn cluster(&self) -> Vec<Sample> {
        self.cluster.iter().copied().collect()
    }

    /// Returns the totals of some connectors, oldest first.
    pub(super) fn sum(&self, is_included: impl Fn(&str) -> bool) -> Vec<Sample> {
        let mut samples = self.cluster();
        for sample in &mut samples {
            sample.figures = Figures::default();
        }
        let included = self
            .connectors
            .iter()
            .filter(|(name, _)| is_included(name.as_str()));
        for (_, series) in included {
            for (sample, figures) in samples.iter_mut().rev().zip(series.iter().rev()) {
                sample.figures.add(*figures);
            }
        }
        samples
    }
}

fn push_bounded<T>(series: &mut VecDeque<T>, item: T) {
    if series.len() == KEPT_SAMPLES {
        series.pop_front();
    }
    series.reserve_exact(KEPT_SAMPLES - series.len());
    series.push_back(item);
}

/// A task's records per second between two samples.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rates {
    delivered: f64,
    errors: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Counters {
    delivered: u64,
    errors: u64,
}

/// Turns the tasks' counters into rates. It compares each task with itself, because a connector's sum would jump
/// whenever a worker misses a round.
#[derive(Debug, Default)]
pub(super) struct CounterRates {
    round_began: Option<Instant>,
    /// The time that the current sample covers.
    period: Duration,
    /// A task up to this age started after the previous round, so no sample includes its records yet.
    max_new_task_age: Duration,
    previous: HashMap<(WorkerId, UnitId), Counters>,
    current: HashMap<(WorkerId, UnitId), Counters>,
}

impl CounterRates {
    /// Begins a round whose counters were read during `measured`. The first round covers the preceding `interval`.
    pub(super) fn begin_round(&mut self, measured: Range<Instant>, interval: Duration) {
        let previous_began = self.round_began.replace(measured.start);
        self.period = previous_began.map_or(interval, |began| measured.start - began);
        self.max_new_task_age = self.period + (measured.end - measured.start);
        self.previous = std::mem::take(&mut self.current);
    }

    /// Returns `None` if the previous round has no counters for a task that is not new, because its records may be old.
    pub(super) fn observe(
        &mut self,
        task: (WorkerId, UnitId),
        load: &v1::TaskLoad,
        age: Option<Duration>,
    ) -> Option<Rates> {
        let now = Counters {
            delivered: load.records_out,
            errors: load.errors,
        };
        let is_new = age.is_some_and(|age| age <= self.max_new_task_age);
        let before = self
            .previous
            .get(&task)
            .copied()
            .or(is_new.then(Counters::default));
        self.current.insert(task, now);
        let before = before.filter(|_| !self.period.is_zero())?;

        // A counter that has dropped was reset by a restart.
        let rate =
            |now: u64, before| number(now.checked_sub(before).unwrap_or(now)) / self.period.as_secs_f64();
        Some(Rates {
            delivered: rate(now.delivered, before.delivered),
            errors: rate(now.errors, before.errors),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push_lags(window: &mut Window, at_ms: u64, lags: &[(&str, u64)]) {
        let entry = |(name, lag): &(&str, u64)| (ConnectorName::new(*name).unwrap(), Figures::from_lag(*lag));
        window.push(at_ms, lags.iter().map(entry).collect());
    }

    fn lags(samples: &[Sample]) -> Vec<Option<f32>> {
        samples.iter().map(|sample| sample.figures.lag.get()).collect()
    }

    #[test]
    fn deleted_connector_samples_remain_only_in_the_cluster_totals() {
        let mut window = Window::default();
        push_lags(&mut window, 1, &[("old", 1)]);
        push_lags(&mut window, 2, &[("old", 2), ("new", 10)]);
        assert_eq!(lags(&window.sum(|name| name == "new")), [None, Some(10.0)]);
        push_lags(&mut window, 3, &[("new", 20)]);
        assert_eq!(lags(&window.sum(|name| name == "old")), [None; 3]);
        assert_eq!(lags(&window.cluster()), [1.0, 12.0, 20.0].map(Some));
        assert_eq!(window.cluster()[2].figures.sink_rate.get(), None);
    }

    #[test]
    fn total_pipeline_lag_is_the_highest_known_one() {
        let mut total = Figures::default();
        for lag_ms in [None, Some(700), Some(200), None] {
            let mut sink = Figures::default();
            sink.set_lag_ms(lag_ms);
            total.add(sink);
        }
        assert_eq!(total.lag_ms.get(), Some(700.0));
    }

    #[test]
    fn window_evicts_old_samples_to_bound_memory_per_connector() {
        let mut window = Window::default();
        for round in 0..300 {
            push_lags(&mut window, round, &[("orders", round)]);
        }
        let samples = window.sum(|_| true);
        assert_eq!((samples.len(), samples[0].at_ms), (120, 180));
        assert_eq!(samples[0].figures.lag.get(), Some(180.0));
        assert_eq!(
            window.connectors["orders"].capacity() * size_of::<Figures>(),
            2_880
        );
    }

    /// Returns a new leader's error rates for one task. Each round is 10 seconds after the previous one, and has the
    /// task's error counter and its age in seconds, or `None` if the task was not measured.
    fn error_rates<const N: usize>(rounds: [Option<(u64, Option<u64>)>; N]) -> [Option<f64>; N] {
        let unit = UnitId::task(&ConnectorName::new("orders").unwrap(), 0);
        let interval = Duration::from_secs(10);
        let mut rates = CounterRates::default();
        let mut now = Instant::now();
        rounds.map(|round| {
            now += interval;
            rates.begin_round(now..now, interval);
            let (errors, age) = round?;
            let load = v1::TaskLoad {
                errors,
                ..v1::TaskLoad::default()
            };
            let task = (WorkerId::new("w1"), unit.clone());
            Some(rates.observe(task, &load, age.map(Duration::from_secs))?.errors)
        })
    }

    #[test]
    fn a_burst_between_two_samples_is_charted() {
        let unit = UnitId::task(&ConnectorName::new("orders").unwrap(), 0);
        let interval = Duration::from_secs(30);
        let mut rates = CounterRates::default();
        let mut now = Instant::now();

        let charted = [1_000, 4_000, 4_000].map(|records_out| {
            now += interval;
            rates.begin_round(now..now, interval);
            let load = v1::TaskLoad {
                records_out,
                ..v1::TaskLoad::default()
            };
            let observed = rates.observe((WorkerId::new("w1"), unit.clone()), &load, None);
            Figures::from_task(false, &load, observed).source_rate.get()
        });
        assert_eq!(charted, [0.0, 100.0, 0.0].map(Some));
    }

    #[test]
    fn a_restart_or_a_missed_round_causes_no_error_spike() {
        let counters = [Some(500), Some(520), None, Some(900), Some(10)];
        let observed = error_rates(counters.map(|errors| Some((errors?, None))));
        assert_eq!(observed, [None, Some(2.0), None, None, Some(1.0)]);
    }

    #[test]
    fn errors_before_the_first_sample_count_only_for_a_new_task() {
        let aged = |seconds| Some((500, Some(seconds)));
        assert_eq!(
            error_rates([None, aged(4), aged(14)]),
            [None, Some(50.0), Some(0.0)]
        );
        assert_eq!(error_rates([aged(4), None, aged(24)]), [Some(50.0), None, None]);
        // After a leader change.
        assert_eq!(error_rates([aged(60), aged(70)]), [None, Some(0.0)]);
    }
}
