//! Direct checks of journals, scans and jobs, for the cases that histories do not reach.

use std::ops::Range;
use std::sync::Arc;

use towpath_connect::ConfigMap;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::sink::{Action, Deletion, MAX_PAGE_BYTES, Page, Pages, TargetPlugin};

use super::{Sample, Session, encode, encode_all};
use crate::model::Dice;
use crate::model::real::until_ready;

/// An offset that needs more than 32 bits.
const FIRST_OFFSET: u64 = 1 << 40;
const ALL_OFFSETS: Range<u64> = 0..i64::MAX.cast_unsigned();

impl<T: TargetPlugin> Session<T> {
    pub(super) async fn check_journals(&mut self) {
        self.expect_pages(1, ALL_OFFSETS, &[]).await;
        let mut dice = Dice(0);
        let mut page = |journal, index: usize, size: usize| Page {
            journal,
            offset: FIRST_OFFSET + (index * MAX_PAGE_BYTES) as u64,
            bytes: (0..size)
                .map(|_| u8::try_from(dice.below(256)).unwrap())
                .collect(),
        };
        let full: Vec<_> = (0..5).map(|index| page(1, index, MAX_PAGE_BYTES)).collect();
        let small: Vec<_> = (0..30).map(|index| page(2, index, 1)).collect();
        self.abandon(Action::Append(vec![page(1, 0, 9)])).await;
        self.commit(Action::Append([full.clone(), small.clone()].concat()))
            .await;
        self.expect_pages(1, full[1].offset..full[3].offset, &full[1..3])
            .await;

        let trim = Action::Trim(Some(Pages {
            journal: 1,
            offsets: 0..full[4].offset,
        }));
        self.abandon(trim.clone()).await;
        self.commit(Action::NoWait).await;
        self.expect_pages(1, ALL_OFFSETS, &full).await;
        self.commit(trim).await;
        self.expect_pages(1, ALL_OFFSETS, &full[4..]).await;
        self.expect_pages(2, ALL_OFFSETS, &small).await;

        self.commit(Action::Trim(None)).await;
        for journal in [1, 2] {
            self.expect_pages(journal, ALL_OFFSETS, &[]).await;
        }
    }

    /// Loads repeated keys, and applies a tolerant set to rows that exist and rows that do not.
    pub(super) async fn check_scans(&mut self, sample: &Sample) {
        let old = sample.rows(0);
        let new = sample.rows(1);
        self.stage(sample, &[&old[3..], &old[4..]], false).await;

        // The missing row's update is partial, because a target that accepts replays may insert a complete row.
        let complete = encode(&new[0]);
        let partial = cells::encode(
            Cells::new(&complete)
                .take(new[0].len() - 1)
                .chain([Cell::Unchanged]),
        );

        let write = sample.write(|set| {
            set.place = sample.staging();
            set.is_tolerant = true;
            set.deletes = Vec::from([1, 2, 4, 5].map(|index| Deletion {
                key: encode(&old[index][..1]),
                count: 1,
            }));
            set.updates = vec![partial, encode(&new[6])];
            set.inserts = encode_all(&[new[1].clone(), new[5].clone()]);
        });

        self.commit(write).await;
        self.commit(sample.publish(None)).await;
        let expected = [&new[1..2], &old[3..4], &new[5..7], &old[7..]].concat();
        self.compare(sample, &expected, "scans").await;
    }

    /// Checks that a replaced writer's job neither blocks the new writer nor publishes its rows.
    pub(super) async fn check_stale_job(&mut self, sample: &Sample, config: &ConfigMap) {
        if self.target.jobs().is_none() {
            return;
        }
        self.stage(sample, &[&sample.rows(2)], true).await;
        let publish = sample.publish(Some(Arc::clone(&sample.place.definition)));
        let stale_actions = self.run_job(publish.clone()).await;
        let mut stale = std::mem::replace(&mut self.target, T::from_config(crate::SINK, config).unwrap());
        self.target.open().await.unwrap();
        self.commit(sample.write(|set| set.truncates = true)).await;
        let outcome = stale.jobs().unwrap().finish(&stale_actions).await;
        assert!(outcome.is_err(), "a stale writer's job was not fenced");
        stale.close().await;
        self.compare(sample, &[], "a stale writer's job").await;

        self.run_job(publish.clone()).await;
        // This commit replaces the token with which the job has started.
        self.commit(Action::NoWait).await;
        let actions = self.transaction(publish);
        self.target.jobs().unwrap().finish(&actions).await.unwrap();
        self.token += 1;
        self.compare(sample, &sample.rows(2), "a job").await;
    }

    /// Runs a job until it is ready, and returns the actions that finish it.
    async fn run_job(&mut self, action: Action) -> [Action; 3] {
        let actions = self.transaction(action);
        let jobs = self.target.jobs().unwrap();
        jobs.start(&actions[..2]);
        until_ready(jobs).await;
        actions
    }

    async fn abandon(&mut self, action: Action) {
        let actions = self.transaction(action);
        self.target.execute(&actions[..2]).await.unwrap();
        self.target.execute(&[Action::Rollback]).await.unwrap();
    }

    async fn expect_pages(&mut self, journal: u64, offsets: Range<u64>, expected: &[Page]) {
        let pages = Pages { journal, offsets };
        let mut found = self.target.read_journal(&pages).await.unwrap();
        found.sort_by_key(|page| page.offset);
        assert_eq!(found.len(), expected.len(), "the number of {pages:?} is wrong");
        assert!(found == expected, "{pages:?} differ from the appended pages");
    }
}
