//! Repairs tables by reloading them, and then compares them again. A reload deletes extra rows, so a table with extra
//! rows is reloaded only if the request allows deletes.

use towpath_connect::error::Chain;
use towpath_connect::verify::Repair;
use towpath_copy::verify::SinkState;

use super::{Comparison, Subject, Subjects};
use crate::context::{Outcome, Stop};
use crate::repair::DeleteBudget;

impl Comparison<'_> {
    /// Reloads the tables that differ. If a reload fails, the table's differences are still reported.
    pub(super) fn reload(&mut self, mut subjects: Subjects) -> Outcome<()> {
        let context = self.context;
        let progress = self.context.progress;
        subjects.retain(|_, subject| subject.needs_reload);

        let extra = |subject: &Subject| progress.update(subject.index, |table| table.counts.extra);
        let mut budget = DeleteBudget::new(context.request);
        budget.reserve_keys(usize::try_from(subjects.values().map(extra).sum::<u64>()).unwrap_or(usize::MAX));

        let before = self.target.await_state(|_| None)?;
        progress.begin(format!("reloading {} table(s)", subjects.len()));
        subjects.retain(|_, subject| {
            let deletes = extra(subject) > 0;
            let refusal = if progress.has_gap(subject.index) {
                Some(
                    "it is unknown how many rows that would delete; `kcctl resync` reloads it regardless"
                        .to_owned(),
                )
            } else if let Some(refusal) = budget.refusal.as_ref().filter(|_| deletes) {
                Some(format!("a reload deletes extra keys, and {refusal}"))
            } else {
                let table = subject.name.clone();
                let keys = Vec::new();
                let outcome = context.host.repair(Repair { table, keys, deletes });
                outcome.err().map(|error| Chain(&error).to_string())
            };

            if let Some(refusal) = &refusal {
                progress.note(subject.index, &format!("it was not reloaded: {refusal}"));
            }
            subject.is_done = false;
            subject.attempts = 0;
            refusal.is_none()
        });

        let earlier: Vec<_> = subjects
            .values()
            .map(|subject| progress.take_findings(subject.index))
            .collect();
        match self
            .await_reloads(&subjects, &before)
            .and_then(|()| self.compare(&mut subjects))
        {
            Ok(()) => {}
            Err(Stop::Cancelled) => return Err(Stop::Cancelled),
            Err(stop) => {
                for subject in subjects.values() {
                    progress.abandon(subject.index, Chain(&stop).to_string());
                }
            }
        }

        earlier
            .into_iter()
            .for_each(|findings| progress.merge_findings(findings));
        Ok(())
    }

    /// Waits until the sink has started each reload. [`Self::compare`] waits for the reloads to finish.
    fn await_reloads(&mut self, subjects: &Subjects, before: &SinkState) -> Outcome<()> {
        let version = |state: &SinkState, id: &u64| {
            let table = &state.tables.get(id)?.definition;
            Some((table.generation, table.refresh))
        };
        let lag = |state: &SinkState| {
            let count = subjects
                .keys()
                .filter(|id| version(state, id) == version(before, id))
                .count();
            (count > 0).then(|| format!("has not begun to reload {count} table(s)"))
        };
        self.target.await_state(lag).map(drop)
    }
}
