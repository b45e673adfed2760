//! Measures how long a task occupies a runtime thread, from which the worker derives its share of the CPU time.

use std::pin::Pin;
use std::time::Instant;

use crate::meter::TaskMeter;

/// Runs `future` and adds the duration of each poll to the meter. The cost of reading the clock twice per poll is
/// negligible, because a poll handles at least a batch.
pub(super) fn timed<'a, F: Future>(
    mut future: Pin<Box<F>>,
    meter: &'a TaskMeter,
) -> impl Future<Output = F::Output> + use<'a, F> {
    std::future::poll_fn(move |context| {
        let began = Instant::now();
        let polled = future.as_mut().poll(context);
        let nanos = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        meter.busy_nanos.add(nanos);
        polled
    })
}
