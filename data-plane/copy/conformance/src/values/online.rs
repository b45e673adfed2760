//! Direct checks of online publications whose tables differ. In a history, the two tables of a resync are always equal.

use std::sync::Arc;

use towpath_copy::cells::Cell;
use towpath_copy::sink::{Action, Deletion, FaultKind, Move, RowSet, TargetError, TargetPlugin};

use super::{Sample, Session, encode, encode_all};
use crate::model::real::until_ready;
use crate::rows::TextRow;

impl<T: TargetPlugin> Session<T> {
    /// Checks that a comparison finds no difference between equal edge values, and misses none between similar ones.
    /// The visible table has `rows`.
    pub(super) async fn check_online_comparison(&mut self, sample: &Sample, rows: &[TextRow]) {
        if self.target.jobs().is_none() {
            return;
        }

        self.start_comparison(sample, rows).await;
        assert!(self.finish_comparison(sample).await, "equal tables were declined");
        self.compare(sample, rows, "an online publication of equal rows")
            .await;

        // The texts "a" and "A" are equal in many collations.
        let mut similar = rows.to_vec();
        let row = similar
            .iter_mut()
            .find(|row| row[1].as_deref() == Some("a"))
            .unwrap();
        row[1] = Some("A".to_owned());
        self.start_comparison(sample, &similar).await;
        self.complete_publication(sample).await;
        self.compare(sample, &similar, "an online publication of similar rows")
            .await;
    }

    /// Checks a keyed table with missing, extra and changed rows, while both tables take changes.
    pub(super) async fn check_online_publication(&mut self, sample: &Sample) {
        if self.target.jobs().is_none() {
            return;
        }
        let old = sample.rows(0);
        let new = sample.rows(1);
        let later = sample.rows(3);
        self.load(sample, &old[2..], Some(Arc::clone(&sample.place.definition)))
            .await;

        // Row 0 is missing, rows 2 and 3 are extra, rows 4 to 7 differ, and neither table has row 1.
        self.start_comparison(sample, &[&new[..1], &new[4..8], &old[8..]].concat())
            .await;
        self.write_both(sample, |set| {
            set.deletes = vec![Deletion {
                key: encode(&old[4][..1]),
                count: 1,
            }];
            set.updates = encode_all(&[later[5].clone(), later[8].clone()]);
            set.inserts = encode_all(&later[1..2]);
        })
        .await;
        assert!(
            self.finish_comparison(sample).await,
            "a few differences were declined"
        );
        let expected = [
            &new[..1],
            &later[1..2],
            &later[5..6],
            &new[6..8],
            &later[8..9],
            &old[9..],
        ]
        .concat();
        self.compare(sample, &expected, "an online publication").await;

        // The differing row 0 moves to the key of row 2, and takes its unchanged values along.
        let mut reloaded = expected;
        reloaded[0].clone_from(&later[0]);
        self.start_comparison(sample, &reloaded).await;
        let mut row = encode(&old[2][..1]).to_vec();
        (1..old[2].len()).for_each(|_| Cell::Unchanged.write(&mut row));
        let key = encode(&old[0][..1]);
        self.write_both(sample, |set| {
            set.moves = vec![Move {
                key: key.clone(),
                row: row.clone().into(),
            }];
        })
        .await;
        self.complete_publication(sample).await;
        reloaded[0][0].clone_from(&old[2][0]);
        self.compare(sample, &reloaded, "an online publication with a moved row")
            .await;
    }

    /// Loads `rows` into the staging table, and runs its online job until it is ready.
    async fn start_comparison(&mut self, sample: &Sample, rows: &[TextRow]) {
        self.stage(sample, &[rows], true).await;
        let actions = self.transaction(reload(sample));
        let jobs = self.target.jobs().unwrap();
        jobs.start_online(&actions[..2]);
        until_ready(jobs).await;
    }

    /// Returns `false` if the target declines.
    async fn finish_comparison(&mut self, sample: &Sample) -> bool {
        let actions = self.transaction(reload(sample));
        match self.target.jobs().unwrap().finish(&actions).await {
            Err(TargetError::Table(fault)) if fault.kind == FaultKind::Rejected => return false,
            outcome => outcome.unwrap(),
        }
        self.token += 1;
        true
    }

    /// Finishes the job, and publishes without it if the target declines.
    async fn complete_publication(&mut self, sample: &Sample) {
        if !self.finish_comparison(sample).await {
            self.commit(reload(sample)).await;
        }
    }

    async fn write_both(&mut self, sample: &Sample, fill: impl Fn(&mut RowSet)) {
        for place in [sample.place.clone(), sample.staging()] {
            let write = sample.write(|set| {
                set.place = place;
                fill(set);
            });
            self.commit(write).await;
        }
    }
}

fn reload(sample: &Sample) -> Action {
    sample.publish(Some(Arc::clone(&sample.place.definition)))
}
