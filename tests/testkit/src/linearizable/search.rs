//! Searches for a valid order of one key's operations.
//!
//! The search is depth-first, and visits each set of placed operations once for each value. Three rules prune it without
//! losing a valid order:
//!
//! 1. An operation that changes nothing is placed as soon as it fits, because placing it later cannot help.
//! 2. An unacknowledged write is placed only directly before an operation that does not fit without it. It has no
//!    deadline, so it can be postponed or dropped otherwise.
//! 3. Of the operations that may come next and that no answer can tell apart, only one is tried: the one that returned
//!    first, or the earliest if they are unacknowledged.

use std::collections::HashSet;

use super::{Action, Answer, Operation, Verdict};

/// The most states that the search keeps, which bounds its time and memory.
const MAX_STATES: usize = 200_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Value {
    Absent,
    /// Any value that no read returned.
    Unread,
    /// A value that a read returned, as the index of the first such read.
    Read(usize),
}

/// What the value must be before an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Precondition {
    Any,
    Present,
    Is(Value),
    /// The answer does not match the action.
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Transition {
    needs: Precondition,
    writes: Option<Value>,
}

impl Transition {
    fn new<V: Eq>(operation: &Operation<V>, all: &[Operation<V>]) -> Self {
        let value = |value: &V| {
            let reads_it =
                |other: &Operation<V>| matches!(&other.answer, Answer::Found(Some(found)) if found == value);
            all.iter().position(reads_it).map_or(Value::Unread, Value::Read)
        };
        let absent = Precondition::Is(Value::Absent);

        let (needs, writes) = match (&operation.action, &operation.answer) {
            (Action::Read, Answer::Found(Some(found))) => (Precondition::Is(value(found)), None),
            (Action::Read, Answer::Found(None)) | (Action::Update(_) | Action::Delete, Answer::Refused) => {
                (absent, None)
            }
            (Action::Create(_), Answer::Refused) => (Precondition::Present, None),
            (Action::Create(new), Answer::Done | Answer::Unknown) => (absent, Some(value(new))),
            (Action::Put(new), Answer::Done | Answer::Unknown) => (Precondition::Any, Some(value(new))),
            (Action::Update(new), Answer::Done | Answer::Unknown) => {
                (Precondition::Present, Some(value(new)))
            }
            (Action::Delete, Answer::Done | Answer::Unknown) => (Precondition::Present, Some(Value::Absent)),
            _ => (Precondition::Never, None),
        };
        Self { needs, writes }
    }

    fn fits(self, value: Value) -> bool {
        match self.needs {
            Precondition::Any => true,
            Precondition::Present => value != Value::Absent,
            Precondition::Is(needed) => value == needed,
            Precondition::Never => false,
        }
    }

    fn apply(self, value: Value) -> Value {
        self.writes.unwrap_or(value)
    }
}

/// The result of placing some of the operations in a valid order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// A bit set of the operations' indexes.
    placed: Vec<u64>,
    value: Value,
}

impl State {
    fn has_placed(&self, index: usize) -> bool {
        self.placed[index / 64] & (1 << (index % 64)) != 0
    }
}

pub(super) struct Search<'a, V> {
    /// The operations to order, sorted by invocation time.
    operations: &'a [Operation<V>],
    transitions: Vec<Transition>,
    /// The indexes of the operations with a known answer, all of which must be placed.
    known: Vec<usize>,
    /// The indexes of the unacknowledged writes.
    unknown: Vec<usize>,
}

impl<'a, V: Eq> Search<'a, V> {
    pub(super) fn new(operations: &'a [Operation<V>]) -> Self {
        let transition = |operation| Transition::new(operation, operations);
        let is_known = |index: &usize| operations[*index].answer != Answer::Unknown;
        let (known, unknown) = (0..operations.len()).partition(is_known);
        Self {
            operations,
            transitions: operations.iter().map(transition).collect(),
            known,
            unknown,
        }
    }

    pub(super) fn run(&self) -> Result<(), Verdict> {
        let start = State {
            placed: vec![0; self.operations.len().div_ceil(64)],
            value: Value::Absent,
        };
        // Each state is paired with the number of known operations that it has placed.
        let mut pending = vec![(start, 0)];
        let mut seen = HashSet::new();
        let mut explained = 0;

        while let Some((state, count)) = pending.pop() {
            if count == self.known.len() {
                return Ok(());
            }
            if seen.len() > MAX_STATES {
                return Err(Verdict::Undecided);
            }

            explained = explained.max(count);
            for next in self.successors(&state).into_iter().rev() {
                if seen.insert(next.clone()) {
                    pending.push((next, count + 1));
                }
            }
        }
        Err(Verdict::NotLinearizable { explained })
    }

    /// The states in which one more known operation is placed, the most promising first.
    fn successors(&self, state: &State) -> Vec<State> {
        let (candidates, deadline) = self.candidates(state);
        let (fitting, blocked): (Vec<usize>, Vec<usize>) = candidates
            .into_iter()
            .partition(|index| self.transitions[*index].fits(state.value));

        // Rule 1.
        let changes_nothing = |index: &&usize| self.transitions[**index].writes.is_none();
        if let Some(index) = fitting.iter().find(changes_nothing) {
            return vec![self.place(state, &[*index])];
        }

        let mut successors: Vec<State> = fitting.iter().map(|index| self.place(state, &[*index])).collect();
        let writes = self.usable_writes(state, deadline);
        for index in blocked {
            successors.extend(self.unblock(state, index, &writes));
        }
        successors
    }

    /// The known operations that may come next, and the time by which any next operation must have been called. One
    /// that was called after another had returned must come after that one.
    fn candidates(&self, state: &State) -> (Vec<usize>, u64) {
        let mut candidates = Vec::new();
        let mut deadline = u64::MAX;
        for &index in self.known.iter().filter(|index| !state.has_placed(**index)) {
            let operation = &self.operations[index];
            if operation.invoked > deadline {
                break;
            }
            deadline = deadline.min(operation.returned);
            candidates.push(index);
        }

        candidates.sort_by_key(|index| self.operations[*index].returned);
        (self.distinct(candidates), deadline)
    }

    /// Keeps only the first of the operations that are alike, by rule 3.
    fn distinct(&self, mut indexes: Vec<usize>) -> Vec<usize> {
        let mut seen = HashSet::new();
        indexes.retain(|index| seen.insert(self.transitions[*index]));
        indexes
    }

    /// The unacknowledged writes that may come next.
    fn usable_writes(&self, state: &State, deadline: u64) -> Vec<usize> {
        let may_come =
            |index: &usize| !state.has_placed(*index) && self.operations[*index].invoked <= deadline;
        let mut usable = self.distinct(self.unknown.iter().copied().filter(may_come).collect());

        // Prefer a write whose value no later read needs.
        usable.sort_by_key(|index| self.transitions[*index].writes != Some(Value::Unread));
        usable
    }

    /// The ways to place a known operation after unacknowledged writes, by rule 2. Two writes always suffice: one that
    /// sets the value, and one that creates or deletes the key for it.
    fn unblock(&self, state: &State, blocked: usize, writes: &[usize]) -> Vec<State> {
        let fits = |index: usize, value| self.transitions[index].fits(value);
        let after = |index: usize| self.transitions[index].apply(state.value);
        let possible = || writes.iter().copied().filter(|write| fits(*write, state.value));

        let mut states = Vec::new();
        for last in writes
            .iter()
            .copied()
            .filter(|write| fits(blocked, after(*write)))
        {
            if fits(last, state.value) {
                states.push(self.place(state, &[last, blocked]));
            } else {
                let firsts = possible().filter(|first| fits(last, after(*first)));
                let needed = firsts.filter(|first| !fits(blocked, after(*first)));
                states.extend(needed.map(|first| self.place(state, &[first, last, blocked])));
            }
        }
        states
    }

    fn place(&self, state: &State, indexes: &[usize]) -> State {
        let mut state = state.clone();
        for &index in indexes {
            state.placed[index / 64] |= 1 << (index % 64);
            state.value = self.transitions[index].apply(state.value);
        }
        state
    }
}
