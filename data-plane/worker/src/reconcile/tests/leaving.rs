//! Tests that a stopping worker releases each task as soon as it has ended.

use super::*;

const GRACEFUL: Duration = Duration::from_secs(5);

impl Running {
    /// Waits for the next reports of ended units, and discards all other reports.
    async fn next_ended(&self) -> Vec<(UnitId, Epoch)> {
        let begun = Instant::now();
        loop {
            assert!(begun.elapsed() < 2 * GRACEFUL, "nothing is given back");
            let ended = self.ended_now();
            if !ended.is_empty() {
                return ended;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn ended_now(&self) -> Vec<(UnitId, Epoch)> {
        let reports = self.outbox.take(false).units.into_iter();
        let ended = reports.filter(|report| report.ended);
        let mut ended: Vec<_> = ended.map(|report| (report.unit, report.epoch)).collect();
        ended.sort();
        ended
    }

    /// Simulates a changed assignment from the control plane.
    fn want(&self, change: impl FnOnce(&mut Wanted)) {
        self.wanted.send_modify(|wanted| {
            let mut changed = Wanted::clone(wanted);
            change(&mut changed);
            *wanted = Arc::new(changed);
        });
    }

    /// Stops the worker and simulates the control plane's acknowledgement.
    async fn leave(&self) {
        self.stop.cancel();
        self.departure.begun.cancelled().await;
        self.departure.noted.cancel();
    }

    async fn has_stopped(mut self) {
        self.reconciling.join_next().await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_task_is_released_while_another_is_still_stopping() {
    let running = Running::start().await;
    let begun = Instant::now();
    running.leave().await;

    assert_eq!(running.next_ended().await, [(task("sink"), Epoch(1))]);
    assert!(begun.elapsed() < GRACEFUL / 10, "{:?}", begun.elapsed());
    running.until_here(&["source"]).await;
    assert!(!running.reconciling.is_empty());

    running.has_stopped().await;
    assert!(
        begun.elapsed() < GRACEFUL + GRACEFUL / 10,
        "all of it takes no longer than the slowest may: {:?}",
        begun.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn tasks_are_released_only_after_the_departure_is_acknowledged() {
    let running = Running::start().await;
    running.stop.cancel();
    running.departure.begun.cancelled().await;
    running.until_here(&["source"]).await;
    tokio::time::sleep(GRACEFUL / 10).await;
    assert_eq!(running.ended_now(), []);

    running.departure.noted.cancel();
    assert_eq!(running.next_ended().await, [(task("sink"), Epoch(1))]);
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_departure_does_not_delay_shutdown() {
    let running = Running::start().await;
    let begun = Instant::now();
    running.stop.cancel();
    running.has_stopped().await;
    assert!(begun.elapsed() < GRACEFUL + GRACEFUL / 10);
}

#[tokio::test(start_paused = true)]
async fn leaving_worker_answers_each_late_assignment_or_revocation_once() {
    let running = Running::start().await;
    running.leave().await;
    assert_eq!(running.next_ended().await, [(task("sink"), Epoch(1))]);

    // This assignment was in flight when the worker began to leave.
    let (late, wanted) = desired("late", "test.Sink", ConnectorKind::Sink);
    running.want(|all| drop(all.units.insert(late.clone(), wanted)));
    assert_eq!(running.next_ended().await, [(late.clone(), Epoch(1))]);
    running.until_here(&["source"]).await;

    // The drain revokes both tasks, but the source has not ended yet.
    running.want(|all| {
        all.units.clear();
        all.releases = [(task("source"), Epoch(3)), (late.clone(), Epoch(3))].into();
    });
    assert_eq!(running.next_ended().await, [(late, Epoch(3))]);
    running.until_here(&["source"]).await;
    assert_eq!(running.ended_now(), []);
    running.has_stopped().await;
}

#[tokio::test(start_paused = true)]
async fn idle_worker_stops_without_announcing_its_departure() {
    let running = Running::start().await;
    running.want(|all| all.units.clear());
    running.until_here(&[]).await;
    running.stop.cancel();
    let departure = running.departure.clone();
    running.has_stopped().await;
    assert!(!departure.begun.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn source_task_on_a_leaving_worker_is_aborted_when_the_lease_expires() {
    let running = Running::start().await;
    let lost = running.hold_lease();
    running.leave().await;
    running.until_here(&[]).await;
    assert!(Instant::now() <= lost + LEASE / 6);
}
