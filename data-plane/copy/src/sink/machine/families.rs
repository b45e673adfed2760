//! Decides which tables are loaded together. A load can follow a cascade only if the ancestors that relay it are loaded
//! from the same snapshot, so those get a staging table even if they are live.
//!
//! This only ensures that loads finish. A load that lacks a relay is discarded when a cascade needs it.

use std::collections::BTreeSet;

use super::Machine;
use crate::messages::StagingPhase;
use crate::references::{reachable, relays, with_relays};
use crate::sink::state::TableCopy;
use crate::sink::tables::cohort_of;
use crate::sink::target::{Action, Role};

impl Machine {
    /// Creates the staging tables for a table's load. Returns `false` if another load must finish first.
    pub(super) fn request_load(&mut self, id: u64) -> bool {
        let members = reachable((id, false), |(id, is_exposed)| self.relatives(id, is_exposed));
        let ids = BTreeSet::from_iter(members.into_iter().map(|(id, _)| id));
        let members = Vec::from_iter(ids.into_iter().filter_map(|id| self.tables.with_id(id)).cloned());
        if members.iter().any(|member| self.is_busy(member)) {
            return false;
        }
        for member in members
            .iter()
            .filter(|member| member.progress.phase() != StagingPhase::Empty)
        {
            self.tables.update(member.progress.number, |table| {
                self.group
                    .actions
                    .extend(table.place(Role::Staging).map(Action::Drop));
                table.staging = table.wanted.clone();
                table.progress.set_phase(StagingPhase::Empty);
                table.progress.loaded_rows = 0;
                self.group
                    .actions
                    .extend(table.place(Role::Staging).map(Action::Create));
            });
            if member.progress.id != Some(id) {
                self.group.upkeep.push(member.progress.number);
            }
        }
        true
    }

    /// The tables that join a member's family, and whether each is exposed: the load takes the only current rows of one of
    /// its relays. If exposed tables stayed out, their own reloads would in turn expose the others, for ever.
    fn relatives(&self, id: u64, is_exposed: bool) -> Vec<(u64, bool)> {
        let Some((table, definition)) = self.tables.with_id(id).zip(self.tables.definition(id)) else {
            return Vec::new();
        };
        let exposes = is_exposed
            || (table.following(Role::Staging).is_some() && table.following(Role::Visible).is_none());
        let is_idle = |table: &TableCopy| table.progress.phase() == StagingPhase::Unspecified;
        let is_waiting = |table: &TableCopy| is_idle(table) && table.needs_load() && !table.has_failed();
        let is_loadable = |table: &TableCopy| {
            table.withheld().is_none() && !(is_idle(table) && table.progress.step_problem.is_some())
        };
        let children = self.tables.children(id).filter(|(child, reference)| {
            relays(definition, reference)
                && (exposes || self.tables.with_id(child.id).is_some_and(is_waiting))
        });
        let ancestors = with_relays(id, |id| self.tables.definition(id))
            .into_iter()
            .map(|id| (id, false));
        let relatives = ancestors.chain(children.map(|(child, _)| (child.id, exposes)));
        relatives
            .filter(|(id, _)| self.tables.with_id(*id).is_some_and(is_loadable))
            .collect()
    }

    /// Whether the staging table is receiving a load, or is about to be published.
    fn is_busy(&self, table: &TableCopy) -> bool {
        let is_unhindered = table.progress.step_problem.is_none()
            && cohort_of(table).is_none_or(|cohort| self.tables.finished_cohort(cohort).next().is_some());
        table.is_receiving() || (table.is_publishable() && is_unhindered)
    }
}
