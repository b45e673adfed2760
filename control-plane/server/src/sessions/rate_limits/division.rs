//! Divides one rate limit among workers by their demand (max-min fairness). It does no I/O.
//!
//! A worker that does not use its whole share keeps what it uses, plus room to grow. The others divide the rest in
//! proportion to their tasks. Shares lag behind the demand, so the total rate deviates from the limit whenever the
//! demand shifts. A *balance* records the deviation, and the following shares make up for it.

use std::collections::BTreeMap;

use tokio::time::Instant;
use towpath_telemetry::metrics::number;
use towpath_types::WorkerId;
use towpath_wire::v1;

/// The share of a worker that needs less than it could get, as a multiple of its usage.
const HEADROOM: f64 = 1.25;
/// The fraction of the limit that workers hold together even if they are idle, so that each can signal new demand.
const RESERVE: f64 = 0.02;
/// The bounds of the balance, in seconds of traffic at the limit. The balance is settled over about one second.
const BALANCE_RANGE: (f64, f64) = (-0.5, 0.25);

#[derive(Debug, Default)]
pub(super) struct Division {
    /// The limit per second. If there is no limit, `claims` is empty.
    limit: u64,
    claims: BTreeMap<WorkerId, Claim>,
    /// What the workers could have used and did not, in seconds of traffic at the limit. Negative if they have used too
    /// much.
    balance: f64,
    balanced_at: Option<Instant>,
}

#[derive(Debug)]
struct Claim {
    tasks: f64,
    /// The worker's last report under the current limit.
    usage: Option<v1::ShareUsage>,
    share: f64,
}

impl Claim {
    /// Returns the rate that the worker needs, or `None` if it may need more than it has.
    fn demand(&self) -> Option<f64> {
        self.usage
            .filter(|usage| !usage.is_saturated)
            .map(|usage| usage.per_second)
    }
}

impl Division {
    /// Sets the limit, and the number of tasks on each worker.
    pub(super) fn set(&mut self, limit: Option<u64>, tasks: &BTreeMap<WorkerId, u32>) {
        if limit != Some(self.limit) {
            *self = Self::default();
        }
        let Some(limit) = limit else { return };
        self.limit = limit;
        let claim = |(worker, tasks): (&WorkerId, &u32)| {
            let claim = Claim {
                tasks: f64::from(*tasks),
                usage: self.claims.get(worker).and_then(|claim| claim.usage),
                share: 0.0,
            };
            (worker.clone(), claim)
        };
        self.claims = tasks.iter().map(claim).collect();
        self.divide();
    }

    pub(super) fn share_of(&self, worker: &WorkerId) -> Option<v1::RateShare> {
        Some(v1::RateShare {
            limit: self.limit,
            per_second: self.claims.get(worker)?.share,
        })
    }

    pub(super) fn note_usage(&mut self, worker: &WorkerId, mut usage: v1::ShareUsage, now: Instant) {
        self.update_balance(now);
        // Cap the reported rate, because it may have been measured under an earlier, higher limit.
        usage.per_second = usage.per_second.min(number(self.limit) * 2.0).max(0.0);
        if let Some(claim) = self.claims.get_mut(worker) {
            claim.usage = Some(usage);
            self.divide();
        }
    }

    fn update_balance(&mut self, now: Instant) {
        let since = self.balanced_at.replace(now).unwrap_or(now);
        let usages = || self.claims.values().map(|claim| claim.usage);
        let used: f64 = usages().flatten().map(|usage| usage.per_second).sum();
        // Credit unused capacity only while some worker is saturated. Otherwise an idle period would allow a burst.
        let is_owed =
            usages().all(|usage| usage.is_some()) && usages().flatten().any(|usage| usage.is_saturated);
        let most = if is_owed { BALANCE_RANGE.1 } else { 0.0 };
        let unused = (1.0 - used / number(self.limit)) * now.saturating_duration_since(since).as_secs_f64();
        self.balance = (self.balance + unused).clamp(BALANCE_RANGE.0, most);
    }

    fn divide(&mut self) {
        let limit = number(self.limit);
        // A single worker enforces the whole limit exactly, so it needs no correction.
        let correction = if self.claims.len() > 1 { self.balance } else { 0.0 };
        let all_tasks: f64 = self.claims.values().map(|claim| claim.tasks).sum();
        let demand_per_task = |claim: &Claim| claim.demand().map_or(f64::INFINITY, |rate| rate / claim.tasks);
        let mut claims: Vec<&mut Claim> = self.claims.values_mut().collect();
        claims.sort_by(|one, other| demand_per_task(one).total_cmp(&demand_per_task(other)));

        let mut rest = limit * (1.0 + correction);
        let mut tasks = all_tasks;
        let mut satisfied = 0;
        for claim in &claims {
            let Some(demand) = claim
                .demand()
                .filter(|demand| *demand <= rest * claim.tasks / tasks)
            else {
                break;
            };
            rest -= demand;
            tasks -= claim.tasks;
            satisfied += 1;
        }

        let are_all_satisfied = satisfied == claims.len();
        for claim in claims {
            let reserve = limit * RESERVE * claim.tasks / all_tasks;
            let share = match claim.demand() {
                Some(demand) if are_all_satisfied => demand + rest * claim.tasks / all_tasks,
                Some(demand) => (demand * HEADROOM + reserve).min(rest * claim.tasks / tasks),
                None => rest * claim.tasks / tasks,
            };
            claim.share = share.max(reserve);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ALL: f64 = f64::INFINITY;

    /// Eight tasks on three workers, which report four times a second and then get their new share.
    struct Cluster {
        division: Division,
        shares: [f64; 3],
        now: Instant,
    }

    fn worker(number: usize) -> WorkerId {
        WorkerId::new(format!("w{number}"))
    }

    impl Cluster {
        fn new(limit: u64) -> Self {
            let mut cluster = Self {
                division: Division::default(),
                shares: [0.0; 3],
                now: Instant::now(),
            };
            cluster.set_limit(limit);
            cluster
        }

        fn set_limit(&mut self, limit: u64) {
            let tasks = [(worker(0), 3), (worker(1), 3), (worker(2), 2)];
            self.division.set(Some(limit), &tasks.into());
            self.shares = [0, 1, 2].map(|number| self.share(number));
        }

        fn share(&self, number: usize) -> f64 {
            self.division.share_of(&worker(number)).unwrap().per_second
        }

        /// Returns each worker's mean rate. `demand` gives the wanted rates for each quarter of a second.
        fn run(&mut self, seconds: u32, demand: impl Fn(u32) -> [f64; 3]) -> [f64; 3] {
            let mut means = [0.0; 3];
            for quarter in 0..seconds * 4 {
                for (number, wanted) in demand(quarter).into_iter().enumerate() {
                    self.now += Duration::from_millis(250) / 3;
                    let usage = v1::ShareUsage {
                        per_second: wanted.min(self.shares[number]),
                        is_saturated: wanted >= self.shares[number] * 0.95,
                    };
                    means[number] += usage.per_second / f64::from(seconds * 4);
                    self.division.note_usage(&worker(number), usage, self.now);
                    self.shares[number] = self.share(number);
                }
            }
            means
        }
    }

    fn assert_near(actual: f64, expected: f64) {
        assert!(
            (actual - expected).abs() <= expected * 0.05,
            "{actual} instead of {expected}"
        );
    }

    #[test]
    fn rate_limit_is_divided_by_demand_and_then_by_task_count() {
        for (demand, expected) in [
            ([ALL, ALL, ALL], [3000.0, 3000.0, 2000.0]),
            ([0.0, 0.0, ALL], [0.0, 0.0, 8000.0]),
            ([500.0, ALL, ALL], [500.0, 4500.0, 3000.0]),
            ([7000.0, 100.0, 0.0], [7000.0, 100.0, 0.0]),
        ] {
            let rates = Cluster::new(8000).run(10, |_| demand);
            rates
                .into_iter()
                .zip(expected)
                .for_each(|(rate, expected)| assert_near(rate, expected));
        }
    }

    #[test]
    fn total_rate_matches_the_limit_under_shifting_demand() {
        let patterns: [fn(u32) -> [f64; 3]; 2] = [
            |quarter| [ALL, if quarter % 4 == 0 { 2000.0 } else { 0.0 }, 0.0],
            |quarter| {
                if quarter % 24 < 12 {
                    [ALL, 0.0, 0.0]
                } else {
                    [0.0, ALL, ALL]
                }
            },
        ];
        for demand in patterns {
            assert_near(Cluster::new(8000).run(10, demand).iter().sum(), 8000.0);
        }
    }

    #[test]
    fn changed_rate_limit_takes_effect_within_two_seconds() {
        let mut cluster = Cluster::new(8000);
        for limit in [8000_u32, 80, 20_000] {
            cluster.set_limit(limit.into());
            cluster.run(2, |_| [ALL, 0.0, 0.0]);
            assert_near(cluster.run(1, |_| [ALL, 0.0, 0.0])[0], limit.into());
        }
    }
}
