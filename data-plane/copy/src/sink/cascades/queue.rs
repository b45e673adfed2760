//! Expands cascades into lookups and writes, depth first. All rows of a lookup are changed before any of them triggers the
//! next level, so a cycle never finds a row twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;

use super::Pending;
use super::held::HeldRows;
use super::plan::{Node, Plan};
use super::rows::Trigger;
use crate::messages::Problem;
use crate::references::Effect;
use crate::sink::lookup::Found;
use crate::sink::merge::Merger;
use crate::sink::step::Step;
use crate::sink::target::{Action, FaultKind, Mark, Place, TableFault};
use crate::spill;

/// The maximum number of parent keys in one lookup. It fits every target's limits on parameters and clauses.
const MAX_VALUES: usize = 1000;
/// The depth limit that stops cyclic update cascades. InnoDB allows 15 levels. Deletes and `SET NULL` need no limit.
const MAX_UPDATE_DEPTH: usize = 32;

/// The cascades of the open transaction that have yet to run, in order with the actions between them.
#[derive(Debug, Default)]
pub(in crate::sink) struct WorkQueue {
    work: VecDeque<Work>,
    /// The tables that have missed a cascade in this transaction.
    lost: BTreeSet<Mark>,
    /// The rows that are held for the cascades in progress, by table number and role.
    held: BTreeMap<Mark, HeldRows>,
}

#[derive(Debug)]
enum Work {
    Execute(Vec<Action>),
    Hold(HeldRows),
    Cascade(PlanCursor, Phase),
    /// Continues a cascade from the held rows that it deleted to their child rows.
    RelayHeld(PlanCursor),
    WriteHeld,
}

/// The plan node that a running cascade has reached.
#[derive(Clone, Debug)]
struct PlanCursor {
    plan: Arc<Plan>,
    index: usize,
    is_relayed: bool,
    update_depth: usize,
}

#[derive(Debug)]
enum Phase {
    Triggered(Vec<Trigger>),
    Find(Box<Search>),
    Write(Box<Search>),
    Relay(Box<Search>),
}

/// The progress of one lookup in the table `Node::places[place]`.
#[derive(Debug, Default)]
struct Search {
    place: usize,
    /// The parent changes to match, keyed by the [`Node::identity`] of their old values.
    triggers: BTreeMap<Bytes, Trigger>,
    unwritten: Found,
    unrelayed: Found,
}

impl WorkQueue {
    pub(in crate::sink) fn is_empty(&self) -> bool {
        self.work.is_empty()
    }

    /// Queues `actions`, then a batch of cascades, and then the write of the `held` rows.
    pub(super) fn push(&mut self, actions: Vec<Action>, cascades: Vec<Pending>, held: Vec<HeldRows>) {
        let has_held_rows = !held.is_empty();
        self.work.push_back(Work::Execute(actions));
        self.work.extend(held.into_iter().map(Work::Hold));
        for Pending { plan, triggers, .. } in cascades {
            let cursor = |index| PlanCursor {
                plan: Arc::clone(&plan),
                index,
                is_relayed: index > 0,
                update_depth: 0,
            };
            self.work
                .push_back(Work::Cascade(cursor(0), Phase::Triggered(triggers)));
            if has_held_rows {
                // Rows are held only if the plan lists parents before children,
                // so each node runs after all nodes that trigger it.
                self.work
                    .extend((0..plan.nodes.len()).map(cursor).map(Work::RelayHeld));
            }
        }
        self.work.extend(has_held_rows.then_some(Work::WriteHeld));
    }

    /// Takes the result of the last [`Step::Find`].
    pub(in crate::sink) fn receive(&mut self, found: Found) {
        if let Some(Work::Cascade(_, Phase::Write(search))) = self.work.front_mut() {
            search.unwritten = found;
        }
    }

    /// Returns the next step, or a fault for each table to which a cascade cannot be applied. Later calls skip those tables.
    pub(in crate::sink) fn step(&mut self) -> Result<Option<Step>, Vec<TableFault>> {
        while let Some(work) = self.work.pop_front() {
            let mut faults = Vec::new();
            match work {
                Work::Execute(actions) => return Ok(Some(Step::Execute(actions))),
                Work::Hold(mut rows) => {
                    rows.seal();
                    self.held.insert(rows.nodes[0].places[0].mark(), rows);
                }
                Work::Cascade(cursor, phase) => match self.advance(&cursor, phase) {
                    Ok(None) => {}
                    Ok(step) => return Ok(step),
                    Err(problem) => {
                        let places = cursor.plan.places_from(cursor.index);
                        faults.extend(places.map(|place| place.fault(FaultKind::Diverged, problem.clone())));
                    }
                },
                Work::RelayHeld(cursor) => self.relay_held(&cursor),
                Work::WriteHeld => {
                    let tables = take(&mut self.held).into_values();
                    let sets =
                        tables.filter_map(|rows| rows.to_sets().map_err(|fault| faults.push(fault)).ok());
                    self.work
                        .push_front(Work::Execute(vec![Action::Write(sets.flatten().collect())]));
                }
            }

            faults.retain(|&TableFault { number, role, .. }| self.lost.insert(Mark { number, role }));
            if !faults.is_empty() {
                return Err(faults);
            }
        }
        Ok(None)
    }

    /// Whether a table has missed a cascade, so that later changes may not fit its rows.
    pub(in crate::sink) fn is_lost(&self, place: &Place) -> bool {
        self.lost.contains(&place.mark())
    }

    fn advance(&mut self, cursor: &PlanCursor, phase: Phase) -> Result<Option<Step>, Problem> {
        let node = cursor.node();
        if node.places.is_empty() || node.places.iter().any(|place| self.is_lost(place)) {
            return Err(Problem::new(
                format!(
                    "a cascade passed through table \"{}\" while its copy was not current",
                    node.name
                ),
                "wait for the reload, whose backoff grows while cascades keep interrupting it; if that table is parked \
                 for another reason, fix that problem",
            ));
        }

        match phase {
            Phase::Triggered(triggers) => self.trigger(cursor, &triggers).map(|()| None),
            Phase::Find(search) => {
                let lookup = node.lookup(&node.places[search.place], search.triggers.values());
                self.resume(cursor, Phase::Write(search));
                Ok(Some(Step::Find(Box::new(lookup))))
            }
            Phase::Write(search) => self
                .write(cursor, search)
                .map(|actions| Some(Step::Execute(actions))),
            Phase::Relay(search) => self.relay(cursor, search).map(|()| None),
        }
    }

    fn trigger(&mut self, cursor: &PlanCursor, triggers: &[Trigger]) -> Result<(), Problem> {
        let node = cursor.node();
        if !node.can_match(triggers) || (cursor.is_relayed && !node.can_follow_parent) {
            return Err(problem(
                node,
                "has values that cannot be matched in the copy, for example because of a cast",
            ));
        }
        if cursor.update_depth > MAX_UPDATE_DEPTH {
            return Err(problem(node, "does not end"));
        }

        if let Some(held) = self.held.get_mut(&node.places[0].mark()) {
            held.record(node, triggers);
        }

        for chunk in triggers
            .chunks(MAX_VALUES >> node.folders.iter().flatten().count())
            .rev()
        {
            for place in (0..node.places.len()).rev() {
                // Reversed so that the earliest of several equal triggers wins: the map keeps the last value inserted.
                let triggers = chunk
                    .iter()
                    .rev()
                    .map(|trigger| (node.identity(&trigger.old), trigger.clone()))
                    .collect();
                self.resume(
                    cursor,
                    Phase::Find(Box::new(Search {
                        place,
                        triggers,
                        ..Search::default()
                    })),
                );
            }
        }
        Ok(())
    }

    /// Applies the cascade to one page of found rows.
    /// Uses a separate merger, because the target may format keys unlike the stream.
    fn write(&mut self, cursor: &PlanCursor, mut search: Box<Search>) -> Result<Vec<Action>, Problem> {
        let node = cursor.node();
        let place = &node.places[search.place];
        let relays = !node.next.is_empty() && search.place + 1 == node.places.len();
        let mut merger = Merger::default();
        let layout = place.definition.layout();
        let route = merger.route(place, &layout).map_err(|fault| fault.problem)?;

        let held = self.held.get(&place.mark());
        for (row, trigger) in pop_matches(node, &mut search.unwritten, &search.triggers)? {
            if held.is_some_and(|held| held.supersedes(node, &row)) {
                continue;
            }
            if node.is_contested(trigger) {
                return Err(problem(
                    node,
                    "has a result that depends on the source's order of foreign keys",
                ));
            }
            merger
                .push(&route, &node.change(&row, trigger, &layout.columns))
                .map_err(|fault| fault.problem)?;
            if relays {
                search.unrelayed.push(&row);
            }
        }

        let phase = if search.unwritten.is_empty() {
            Phase::Relay
        } else {
            Phase::Write
        };
        self.resume(cursor, phase(search));
        Ok(vec![Action::Write(merger.take())])
    }

    fn relay(&mut self, cursor: &PlanCursor, mut search: Box<Search>) -> Result<(), Problem> {
        let node = cursor.node();
        let matches = pop_matches(node, &mut search.unrelayed, &search.triggers)?;
        let children = Vec::from_iter(node.next.iter().map(|&index| {
            let lower = &cursor.plan.nodes[index].reference;
            let triggers = matches
                .iter()
                .map(|(row, trigger)| node.relay(row, trigger, lower));
            (index, Vec::from_iter(triggers.filter(Trigger::fires)))
        }));

        if !search.unrelayed.is_empty() {
            self.resume(cursor, Phase::Relay(search));
        }
        self.descend(cursor, children);
        Ok(())
    }

    fn relay_held(&mut self, cursor: &PlanCursor) {
        let node = cursor.node();
        if let Some(held) = node.places.first().and_then(|place| self.held.get(&place.mark())) {
            let relay = |&index: &usize| (index, held.relay(node, &cursor.plan.nodes[index].reference));
            let children = node.next.iter().map(relay).collect();
            self.descend(cursor, children);
        }
    }

    /// Queues the cascade's next level. `children` has each child node's index and triggers.
    fn descend(&mut self, cursor: &PlanCursor, children: Vec<(usize, Vec<Trigger>)>) {
        let update_depth = cursor.update_depth + usize::from(cursor.node().effect == Effect::Update);
        for (index, triggers) in children.into_iter().filter(|(_, triggers)| !triggers.is_empty()) {
            let child = PlanCursor {
                plan: Arc::clone(&cursor.plan),
                index,
                is_relayed: true,
                update_depth,
            };
            self.resume(&child, Phase::Triggered(triggers));
        }
    }

    fn resume(&mut self, cursor: &PlanCursor, phase: Phase) {
        self.work.push_front(Work::Cascade(cursor.clone(), phase));
    }
}

impl PlanCursor {
    fn node(&self) -> &Node {
        &self.plan.nodes[self.index]
    }
}

/// Takes one page of rows from `found`, and returns each matching row with its trigger.
fn pop_matches<'a>(
    node: &Node,
    found: &mut Found,
    triggers: &'a BTreeMap<Bytes, Trigger>,
) -> Result<Vec<(Bytes, &'a Trigger)>, Problem> {
    let rows = found
        .pop()
        .map_err(|error| spill::problem("the rows of a cascade", "sink", &error))?;
    let matches = rows.into_iter().filter_map(|row| {
        let trigger = triggers.get(&node.identity(&node.select(&row, &node.reference.columns)))?;
        Some((row, trigger))
    });
    Ok(matches.collect())
}

fn problem(node: &Node, predicate: &str) -> Problem {
    let key = &node.reference.name;
    let table = &node.name;
    Problem::new(
        format!("a cascade through foreign key \"{key}\" of table \"{table}\" {predicate}"),
        "",
    )
}
