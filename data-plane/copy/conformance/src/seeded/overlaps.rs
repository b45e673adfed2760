//! Histories whose first snapshot is from an unknown point among several transactions.

use super::History;
use super::references::References;
use crate::model::{ALL, Backend};

impl<T: Backend> History<T> {
    /// Opens snapshots at an uncertain position. The source must either load the correct rows or reject the snapshot.
    pub(super) fn overlap_snapshots(&mut self) {
        let Some(references) = self.references else {
            return;
        };
        self.pipeline.database.scans = None;

        // Poll with zero steps, which prepares loads but opens no snapshots.
        for _ in 0..4 {
            self.pipeline.produce(0);
            self.pipeline.consume(ALL);
        }

        let mut positions = vec![self.pipeline.database.end()];
        for _ in 0..self.dice.pick(&[1, 2, 4]) {
            self.transact_with(references, None);
            positions.push(self.pipeline.database.end());
        }

        let mut bounds = [(); 5].map(|()| self.dice.pick(&positions));
        bounds.sort_unstable();
        let pipeline = &mut self.pipeline;
        let accepted = pipeline
            .source
            .open_between(&pipeline.database, bounds[0], bounds[2], bounds[4]);
        pipeline.settle();

        // Check that no accepted family was loaded twice. A second load would hide errors in the first.
        let is_repeated = accepted
            .iter()
            .any(|family| pipeline.source.prepared.contains(family));
        assert!(
            references == References::Overlapping || !is_repeated,
            "an accepted snapshot was loaded again"
        );
    }
}
