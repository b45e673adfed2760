//! When a held table resumes.

use tokio::time::Instant;

use super::{insert, send, table, two_tables};
use crate::sink::machine::catch_up::{CatchUp, Planned};
use crate::sink::machine::drains::DrainError;
use crate::sink::machine::holds::hold;
use crate::sink::machine::jobs::JobSlot;
use crate::sink::machine::ledger::Ledger;
use crate::sink::machine::transaction::OpenTransaction;
use crate::sink::state::Status;
use crate::sink::target::{Action, Page};

/// Table 1 is held, and its committed journal has one insert.
struct Held {
    ledger: Ledger,
    open: OpenTransaction,
    catch_up: CatchUp,
    pages: Vec<Page>,
}

impl Held {
    fn new() -> Self {
        let mut ledger = two_tables();
        let mut open = OpenTransaction::default();
        hold(&[1], &mut ledger, &mut open);
        insert(1, "a", &mut ledger, &mut open);
        open.end_source_transaction(1);

        let actions = send(&mut ledger, &mut open);
        let [Action::Begin { .. }, Action::Append(pages), Action::Commit(_)] = &actions[..] else {
            panic!("a held table gets no writes: {actions:?}");
        };
        open.commit();
        ledger.commit();

        Self {
            ledger,
            open,
            catch_up: CatchUp::default(),
            pages: pages.clone(),
        }
    }

    fn plan(&mut self) -> Planned {
        let mut jobs = JobSlot::default();
        self.catch_up
            .plan(&mut self.ledger, &mut self.open, &mut jobs, Instant::now())
    }

    fn read(&mut self, pages: Vec<Page>) -> Result<(), DrainError> {
        self.catch_up.read_pages(pages, &mut self.ledger, &mut self.open)
    }
}

#[test]
fn a_table_resumes_in_the_transaction_that_applies_its_last_page() {
    let mut held = Held::new();

    assert_eq!(held.plan(), Planned::Step);
    assert_eq!(table(&held.ledger, 1).status(), Status::Loading);
    held.read(held.pages.clone()).unwrap();

    assert_eq!(table(&held.ledger, 1).status(), Status::Live);
    let actions = send(&mut held.ledger, &mut held.open);
    assert!(matches!(
        actions[..],
        [
            Action::Begin { .. },
            Action::Write(_),
            Action::Trim(Some(_)),
            ..,
            Action::Commit(_)
        ]
    ));
}

#[test]
fn a_missing_page_does_not_release_the_table() {
    let mut held = Held::new();
    held.plan();

    assert!(matches!(held.read(Vec::new()), Err(DrainError::Damaged(_))));
    assert_eq!(table(&held.ledger, 1).status(), Status::Loading);
}

#[test]
fn a_journal_gets_one_turn_per_delivery() {
    let mut held = Held::new();
    held.plan();
    held.catch_up.roll_back();
    assert_eq!(held.plan(), Planned::Nothing);

    held.catch_up.note_delivery();
    assert_eq!(held.plan(), Planned::Step);
}

#[test]
fn after_a_fault_in_the_stream_records_commit_before_any_step() {
    let mut held = Held::new();
    held.catch_up.await_records();
    assert_eq!(held.plan(), Planned::Nothing);

    held.catch_up.note_records_committed();
    held.catch_up.note_delivery();
    assert_eq!(held.plan(), Planned::Step);
}
