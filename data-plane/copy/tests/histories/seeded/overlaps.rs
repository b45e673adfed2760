//! Histories whose first snapshot is from an unknown point among several transactions.

use super::for_each_seed;
use super::references::References;
use crate::model::ALL;

#[tokio::test(start_paused = true)]
async fn overlapping_snapshots_are_loaded_exactly_or_refused() {
    for_each_seed(|history| {
        let Some(references) = history.references else {
            return;
        };
        // Polls without steps prepare loads, but open no snapshots.
        for _ in 0..4 {
            history.pipeline.produce(0);
            history.pipeline.consume(ALL);
        }
        let mut positions = vec![history.pipeline.database.end()];
        for _ in 0..history.dice.pick(&[1, 2, 4]) {
            history.transact_with(references, None);
            positions.push(history.pipeline.database.end());
        }
        let mut bounds = [(); 5].map(|()| history.dice.pick(&positions));
        bounds.sort_unstable();
        let pipeline = &mut history.pipeline;
        let accepted = pipeline
            .source
            .open_between(&pipeline.database, bounds[0], bounds[2], bounds[4]);
        pipeline.settle();
        // Another load would hide a change that does not fit the loaded rows.
        let is_repeated = accepted
            .iter()
            .any(|family| pipeline.source.prepared.contains(family));
        assert!(references == References::Overlapping || !is_repeated);
    });
}
