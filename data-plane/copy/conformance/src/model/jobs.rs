//! Decides when a job is ready, and panics if the sink breaks the contract of `Jobs`. Real targets use it too.

use towpath_copy::messages::Table;
use towpath_copy::sink::{Action, Alteration, Difference, Mark, Place, Role};

use super::Dice;
use super::target::places_of;

/// How long the jobs of a server take.
pub struct Pace {
    dice: Dice,
    /// Whether jobs make no progress.
    pub is_stalled: bool,
    /// Whether the model target declines all online jobs.
    pub declines: bool,
    /// Counts the starts and the polls that have advanced a job.
    pub steps: usize,
}

/// A connection's running job, if it has one.
#[derive(Default)]
pub(super) struct JobSlot {
    /// The job's actions without the `Begin`. Empty if no job is running.
    actions: Vec<Action>,
    is_online: bool,
    remaining_polls: usize,
}

impl Pace {
    pub fn new(seed: u64) -> Self {
        Self {
            dice: Dice(seed),
            is_stalled: false,
            declines: false,
            steps: 0,
        }
    }
}

impl JobSlot {
    pub(super) fn start(&mut self, actions: &[Action], pace: &mut Pace) {
        assert!(self.actions.is_empty(), "a second job");
        let [Action::Begin { .. }, actions @ ..] = actions else {
            panic!("a job without `Begin`")
        };
        let is_allowed = match actions {
            [] => false,
            [Action::Alter(alterations)] => alterations.iter().all(changes_only_indexes),
            [Action::NoWait, Action::Alter(_)] => true,
            [Action::Index { .. }, ..] => actions
                .iter()
                .all(|action| matches!(action, Action::Index { .. })),
            _ => actions.iter().all(|action| matches!(action, Action::Publish(_))),
        };
        assert!(is_allowed, "these actions cannot be a job: {actions:?}");
        self.actions = actions.to_vec();
        self.is_online = false;
        self.remaining_polls = pace.dice.pick(&[1, 2, 4, 8, 16]);
        pace.steps += 1;
    }

    pub(super) fn start_online(&mut self, actions: &[Action], pace: &mut Pace) {
        self.start(actions, pace);
        self.is_online = true;

        let is_allowed = match &self.actions[..] {
            [Action::Alter(alterations)] => {
                matches!(&alterations[..], [one] if one.place.role == Role::Visible)
            }
            [Action::Publish(publication)] => publication.visible.as_ref().is_some_and(|visible| {
                let staging = &publication.staging.definition;
                visible.key == staging.key && Difference::between(visible, staging).is_empty()
            }),
            _ => false,
        };
        assert!(is_allowed, "these actions cannot be an online job: {actions:?}");
    }

    pub(super) fn is_online(&self) -> bool {
        self.is_online
    }

    /// Whether the job is altering a table that readers use.
    pub(super) fn alters_online(&self) -> bool {
        self.is_online && matches!(self.actions[..], [Action::Alter(_)])
    }

    /// Advances the job, and returns whether it is ready.
    pub(super) fn poll(&mut self, pace: &mut Pace) -> bool {
        assert!(!self.actions.is_empty(), "a poll without a job");
        if self.remaining_polls > 0 && !pace.is_stalled {
            self.remaining_polls -= 1;
            pace.steps += 1;
        }
        self.remaining_polls == 0
    }

    pub(super) fn finish(&mut self, actions: &[Action]) {
        let [Action::Begin { .. }, actions @ .., Action::Commit(_)] = actions else {
            panic!("a job must finish with a whole transaction")
        };
        assert_eq!(self.remaining_polls, 0, "the job is not ready");
        assert_eq!(actions, self.actions, "the job's actions have changed");
        self.clear();
    }

    pub(super) fn clear(&mut self) {
        self.actions.clear();
    }

    /// The tables that the sink must not use. An online job has none.
    pub(super) fn tables(&self) -> Vec<Mark> {
        self.actions
            .iter()
            .filter(|_| !self.is_online)
            .flat_map(places_of)
            .map(|place| place.mark())
            .collect()
    }

    /// Panics if `action` conflicts with the job. The tables of an online job may only take changes.
    pub(super) fn check_allowed(&self, action: &Action) {
        let places = places_of(action);
        self.check_unused(&places);

        let used: Vec<_> = self
            .actions
            .iter()
            .flat_map(places_of)
            .map(|place| place.mark())
            .collect();
        assert!(
            matches!(action, Action::Write(_) | Action::Prune(..))
                || places.iter().all(|place| !used.contains(&place.mark())),
            "{action:?} was performed during its table's job"
        );
    }

    /// Panics if the job uses one of `places`.
    pub(super) fn check_unused(&self, places: &[Place]) {
        let tables = self.tables();
        for mark in places.iter().map(Place::mark) {
            assert!(!tables.contains(&mark), "{mark:?} was used during its job");
        }
    }
}

fn changes_only_indexes(alteration: &Alteration) -> bool {
    let Table { columns, key, .. } = &*alteration.place.definition;
    *columns == alteration.definition.columns && *key == alteration.definition.key
}
