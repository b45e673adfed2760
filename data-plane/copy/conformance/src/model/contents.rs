//! The tables and stored state of the model target, and the effect of each action on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use towpath_copy::messages::{Name, Problem, StreamState, TableState};
use towpath_copy::sink::{
    Action, Atomicity, Checkpoint, FaultKind, MAX_PAGE_BYTES, Mark, Page, Pages, Place, Publication, Role,
    Stored, StoredTable, TableFault,
};

use super::Dice;
use super::checks::has_resumable_load;
use super::table::TargetTable;
use super::target::{columns_of, diverged, name_of};

#[derive(Clone, Debug, Default)]
pub struct Contents {
    pub(super) token: i64,
    pub(super) atomicity: Atomicity,
    pub(super) marks: Vec<Mark>,
    pub(super) foldings: Bytes,
    /// The tables that an abandoned transaction left marked, by `Place::number`. Publishing a table removes its entry.
    pub interrupted: Vec<u64>,
    pub stream: Bytes,
    pub position: u64,
    pub offset: i64,
    pub states: Arc<BTreeMap<u64, StoredTable>>,
    pub visible: Arc<BTreeMap<Name, TargetTable>>,
    pub staging: BTreeMap<u64, TargetTable>,
    pub set_aside: Vec<TargetTable>,
    /// The visible tables that were changed or dropped outside the sink, by `Place::number`.
    pub tampered: Vec<u64>,
    pub loads: usize,
    pub reloads: usize,
    /// How many resumable loads were discarded.
    pub restarts: usize,
    /// The staging tables of resumable loads, by `Place::number`.
    pub(super) resumable: BTreeSet<u64>,
    /// The journals' pages, by journal and offset.
    pub pages: BTreeMap<(u64, u64), Bytes>,
}

impl Contents {
    pub fn stored(&self) -> Stored {
        let tables = self.states.values().map(|table| table.state.clone()).collect();
        Stored {
            token: self.token,
            stream: self.stream.clone(),
            foldings: self.foldings.clone(),
            tables,
        }
    }

    pub(super) fn store(&mut self, checkpoint: &Checkpoint) {
        if let Some(foldings) = &checkpoint.foldings {
            self.foldings = foldings.clone();
        }
        self.stream = checkpoint.stream.clone();
        self.position = checkpoint.position;
        self.offset = checkpoint.offset;
        for table in &checkpoint.tables {
            if has_resumable_load(table) {
                self.resumable.insert(table.number);
            }
            Arc::make_mut(&mut self.states).insert(table.number, table.clone());
        }
        for number in &checkpoint.removed {
            Arc::make_mut(&mut self.states).remove(number);
        }
    }

    /// Returns the selected pages, last page first.
    pub(super) fn read_journal(&self, pages: &Pages) -> Vec<Page> {
        let selected = self.pages.iter().rev().filter(|(id, _)| is_selected(pages, **id));
        selected
            .map(|(&(journal, offset), bytes)| Page {
                journal,
                offset,
                bytes: bytes.clone(),
            })
            .collect()
    }

    /// Simulates a commit by a release without journals, which drops unknown fields from the states that it rewrites.
    pub(crate) fn commit_as_old_worker(&mut self, dice: &mut Dice) {
        let mut stream = StreamState::decode(self.stream.clone()).unwrap();
        stream.journals.clear();
        self.stream = stream.encode_to_vec().into();
        self.token = self.token.wrapping_add(1 << 32);
        for table in Arc::make_mut(&mut self.states)
            .values_mut()
            .filter(|_| dice.one_in(2))
        {
            let mut state = TableState::decode(table.state.clone()).unwrap();
            state.hold = None;
            table.state = state.encode_to_vec().into();
        }
    }

    /// Updates the journals and counts restarts. Unlike [`Self::perform`], this also applies to real targets.
    pub(super) fn track(&mut self, action: &Action) {
        match action {
            Action::Append(pages) => {
                for page in pages {
                    assert!(page.bytes.len() <= MAX_PAGE_BYTES, "a page is too large");
                    let old = self.pages.insert((page.journal, page.offset), page.bytes.clone());
                    assert!(
                        old.is_none() || self.atomicity == Atomicity::None,
                        "a committed page was replaced"
                    );
                }
            }
            Action::Trim(None) => self.pages.clear(),
            Action::Trim(Some(pages)) => self.pages.retain(|id, _| !is_selected(pages, *id)),
            Action::Drop(place) if place.role == Role::Staging => {
                self.restarts += usize::from(self.resumable.remove(&place.number));
            }
            Action::Publish(publication) => {
                self.resumable.remove(&publication.staging.number);
            }
            _ => {}
        }
    }

    pub fn visible_mut(&mut self) -> &mut BTreeMap<Name, TargetTable> {
        Arc::make_mut(&mut self.visible)
    }

    pub(super) fn perform(&mut self, action: &Action) -> Result<(), TableFault> {
        let is_lenient = self.atomicity == Atomicity::None;
        self.track(action);
        match action {
            Action::Create(place) => {
                let table = TargetTable {
                    identity: place.number,
                    columns: columns_of(&place.definition),
                    ..TargetTable::default()
                };
                assert!(
                    self.staging.insert(place.number, table).is_none(),
                    "the staging table exists"
                );
            }
            Action::Load(place, chunks) => {
                for chunk in chunks {
                    self.table(place)?.load(&place.definition, chunk, is_lenient);
                }
            }
            Action::Index {
                staging,
                may_repeat_keys,
                ..
            } => {
                let table = self.table(staging)?;
                assert!(!table.is_indexed || is_lenient, "indexed twice");
                let repeats = table.index(&staging.definition.key);
                assert!(repeats == 0 || *may_repeat_keys, "a load repeated keys");
                self.loads += 1;
            }
            Action::Write(sets) => {
                for set in sets {
                    if self.table(&set.place)?.write(set, is_lenient).is_none() {
                        return Err(self.divergence(&set.place));
                    }
                }
            }
            Action::Prune(place, value) => self.table(place)?.rows.retain(|row| Ok(row[0]) != value.parse()),
            Action::Alter(alterations) => {
                for alteration in alterations {
                    self.table(&alteration.place)?.alter(alteration);
                }
            }
            Action::Rename(place, name) => {
                if let Some(table) = self.remove(place) {
                    self.reveal(place, name, table)?;
                }
            }
            Action::Publish(publication) => self.publish(publication)?,
            Action::Drop(place) => drop(self.remove(place)),
            Action::SetAside(place) => {
                let table = self.remove(place);
                self.set_aside.extend(table);
            }
            Action::Append(_) | Action::Trim(_) => {}
            Action::NoWait | Action::Begin { .. } | Action::Commit(_) | Action::Rollback => unreachable!(),
        }
        Ok(())
    }

    fn publish(&mut self, publication: &Publication) -> Result<(), TableFault> {
        let staging = &publication.staging;
        let table = self.remove(staging).unwrap();
        assert!(table.is_indexed, "published before the index");
        let place = Place {
            role: Role::Visible,
            ..staging.clone()
        };
        if let Some(definition) = &publication.visible {
            assert_eq!(definition.name, staging.definition.name);
            self.remove(&Place {
                definition: Arc::clone(definition),
                ..place
            });
            self.reloads += 1;
        }
        self.interrupted.retain(|number| *number != place.number);
        self.tampered.retain(|number| *number != place.number);
        self.reveal(&place, name_of(staging), table)
    }

    fn reveal(&mut self, place: &Place, name: &Name, table: TargetTable) -> Result<(), TableFault> {
        let Some(holder) = self.visible_mut().insert(name.clone(), table) else {
            return Ok(());
        };
        if self.interrupted.contains(&holder.identity) {
            self.visible_mut()
                .insert(Name::new("aside", holder.identity.to_string()), holder);
            return Ok(());
        }
        assert_eq!(
            holder.identity, 0,
            "another table of the copy has the name {name}"
        );
        Err(place.fault(
            FaultKind::Rejected,
            Problem::new("its name is taken", "drop that table"),
        ))
    }

    fn remove(&mut self, place: &Place) -> Option<TargetTable> {
        if self.interrupted.contains(&place.number) {
            if place.role == Role::Staging {
                return self.staging.remove(&place.number);
            }
            let name = self
                .visible
                .iter()
                .find(|(_, table)| table.identity == place.number)?
                .0
                .clone();
            return self.visible_mut().remove(&name);
        }
        self.table(place).ok()?;
        match place.role {
            Role::Visible => self.visible_mut().remove(name_of(place)),
            Role::Staging => self.staging.remove(&place.number),
        }
    }

    pub(super) fn table(&mut self, place: &Place) -> Result<&mut TargetTable, TableFault> {
        let table = match place.role {
            Role::Staging => self.staging.get_mut(&place.number).unwrap(),
            Role::Visible
                if self
                    .visible
                    .get(name_of(place))
                    .is_none_or(|table| table.identity != place.number) =>
            {
                return Err(self.divergence(place));
            }
            Role::Visible => self.visible_mut().get_mut(name_of(place)).unwrap(),
        };
        assert!(
            table.has_columns_of(&place.definition),
            "{table:?} is not {place:?}"
        );
        Ok(table)
    }

    /// Returns a `Diverged` fault. Panics unless the test tampered with the table, because a reload would hide a sink bug.
    fn divergence(&self, place: &Place) -> TableFault {
        assert!(
            place.role == Role::Visible && self.tampered.contains(&place.number),
            "diverged: {place:?}"
        );
        diverged(place)
    }
}

fn is_selected(pages: &Pages, (journal, offset): (u64, u64)) -> bool {
    journal == pages.journal && pages.offsets.contains(&offset)
}
