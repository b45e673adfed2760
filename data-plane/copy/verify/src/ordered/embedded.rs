//! Checks the rows that documents embed (`copy.embed`) against the target's own tables, which the rounds have compared
//! with the source. A document can be temporarily outdated while the sink applies a transaction, so it is reported only
//! if later commits do not rewrite it.

use std::collections::HashSet;

use towpath_copy::messages::Table;
use towpath_copy::verify::{OutdatedDocument, SinkState};
use towpath_wire::v1;

use super::{Comparison, Subject, is_loading, name_of};
use crate::context::{Outcome, Pacer, Stop};
use crate::host::Side;

/// A scan stops at this many outdated documents, which bounds memory use. Elasticsearch rejects a recheck of more IDs.
const MAX_SUSPECTS: usize = 10_000;
/// The number of rechecks. One is not enough, because a row can change and change back within one sink transaction.
const RECHECKS: usize = 2;
const MAX_KEY_CHARS: usize = 200;

impl Comparison<'_> {
    pub(super) fn check_embedded(&mut self, id: u64, subject: &mut Subject) -> Outcome<()> {
        if self.target.reader.embedded_tables(id).is_empty() || self.context.progress.has_gap(subject.index) {
            return Ok(());
        }
        subject.is_done = false;
        while !subject.is_done {
            match self.report_outdated(id, subject) {
                Ok(()) => subject.is_done = true,
                Err(Stop::Reader(reason)) => subject.postpone(self.context, &reason),
                Err(Stop::Inconclusive(reason)) => subject.give_up(self.context, &reason),
                Err(stop) => return Err(stop),
            }
        }
        Ok(())
    }

    fn report_outdated(&mut self, id: u64, subject: &mut Subject) -> Outcome<()> {
        let progress = self.context.progress;
        let mut involved = self.target.reader.embedded_tables(id);
        involved.push(id);
        let state = self.await_live(&involved, 0)?;

        progress.begin(format!("checking the embedded rows of {}", subject.name));
        let mut suspects = self.find_outdated(id, None)?;
        let is_partial = suspects.len() >= MAX_SUSPECTS;
        suspects.truncate(MAX_SUSPECTS);

        for _ in 0..RECHECKS {
            if suspects.is_empty() {
                break;
            }
            let offset = self.target.await_state(|_| None)?.offset;
            self.await_live(&involved, offset + 1)?;
            let ids: Vec<_> = suspects.iter().map(|document| document.id.clone()).collect();
            let earlier: HashSet<_> = suspects
                .into_iter()
                .map(|document| (document.id, document.version))
                .collect();
            suspects = self.find_outdated(id, Some(&ids))?;
            suspects.retain(|document| earlier.contains(&(document.id.clone(), document.version)));
        }

        if is_partial && suspects.is_empty() {
            return Err(Stop::Reader(
                "the sink was updating many embedded rows; verify again".to_owned(),
            ));
        }
        if is_partial {
            progress.note(
                subject.index,
                "more documents than those counted may have outdated embedded rows",
            );
        }

        subject.needs_reload |= !suspects.is_empty();
        let table = &state.tables[&id].definition;
        let differences = suspects
            .into_iter()
            .map(|document| (subject.index, difference(subject, table, document)));
        progress.add_differences(differences.collect());
        Ok(())
    }

    /// Waits until these tables are live, and the sink has committed the records before `offset`.
    fn await_live(&mut self, tables: &[u64], offset: i64) -> Outcome<SinkState> {
        let state = self.target.await_state(|state| {
            let is_behind = state.offset < offset || tables.iter().any(|id| is_loading(state, *id));
            is_behind.then(|| "is updating embedded rows".to_owned())
        })?;
        for id in tables {
            let reason = match state.tables.get(id) {
                Some(table) if table.problem.is_none() => continue,
                Some(table) => format!("table \"{}\" is parked", name_of(&table.definition)),
                None => "a table was dropped or excluded meanwhile".to_owned(),
            };
            return Err(Stop::Inconclusive(format!("its embedded rows, because {reason}")));
        }
        Ok(state)
    }

    fn find_outdated(&mut self, id: u64, documents: Option<&[String]>) -> Outcome<Vec<OutdatedDocument>> {
        let context = self.context;
        let reader = &mut self.target.reader;
        let mut pacer = Pacer::new(context);
        let mut outdated = Vec::new();
        context.call(Side::Sink, reader.open_embedded(id, documents))?;
        while (documents.is_some() || outdated.len() < MAX_SUSPECTS)
            && let count @ 1.. = context.call(Side::Sink, reader.check_embedded(&mut outdated))?
        {
            pacer.after_batch(count)?;
        }
        self.target.end()?;
        Ok(outdated)
    }
}

fn difference(subject: &Subject, table: &Table, document: OutdatedDocument) -> v1::RowDifference {
    let columns = table
        .key
        .iter()
        .filter_map(|id| table.column(*id))
        .zip(&document.key);
    let parts = columns.map(|(column, value)| format!("{}={}", column.name, String::from_utf8_lossy(value)));
    let text = parts.collect::<Vec<_>>().join(", ");
    let key: String = text.chars().take(MAX_KEY_CHARS).collect();

    v1::RowDifference {
        table: subject.name.clone(),
        key: if key.is_empty() {
            "[no key]".to_owned()
        } else {
            key
        },
        kind: "CHANGED".to_owned(),
        stage: "UNKNOWN".to_owned(),
        columns: document.fields,
        is_in_target: true,
        is_repaired: false,
    }
}
