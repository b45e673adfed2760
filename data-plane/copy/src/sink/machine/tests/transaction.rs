//! What the open transaction sends to the target.

use super::{insert, send, two_tables};
use crate::sink::machine::transaction::OpenTransaction;
use crate::sink::target::Action;

#[test]
fn a_source_transaction_in_two_parts_begins_once_and_commits_at_its_end() {
    let mut ledger = two_tables();
    let mut open = OpenTransaction::default();
    open.make_urgent();

    open.note_unfinished_records();
    insert(1, "a", &mut ledger, &mut open);
    assert!(!open.must_send(false));
    let first = send(&mut ledger, &mut open);

    open.note_whole_records();
    insert(1, "b", &mut ledger, &mut open);
    assert!(open.must_send(false), "the transaction is still urgent");
    let second = send(&mut ledger, &mut open);

    assert!(matches!(first[..], [Action::Begin { .. }, Action::Write(_)]));
    assert!(matches!(second[..], [Action::Write(_), Action::Commit(_)]));
    assert_eq!(open.commit(), 2);
}

#[test]
fn an_action_follows_the_changes_before_it() {
    let mut ledger = two_tables();
    let mut open = OpenTransaction::default();

    insert(1, "a", &mut ledger, &mut open);
    open.push(Action::NoWait, &mut ledger);
    insert(1, "b", &mut ledger, &mut open);

    let actions = send(&mut ledger, &mut open);
    assert!(matches!(
        actions[1..4],
        [Action::Write(_), Action::NoWait, Action::Write(_)]
    ));
}

#[test]
fn only_a_transaction_that_the_target_has_open_is_rolled_back() {
    let mut ledger = two_tables();
    let mut open = OpenTransaction::default();

    insert(1, "a", &mut ledger, &mut open);
    open.abandon();
    assert_eq!(open.take_rollback(), None, "nothing was sent");

    open.note_unfinished_records();
    send(&mut ledger, &mut open);
    open.note_rolled_back();
    open.abandon();
    assert_eq!(open.take_rollback(), None, "the target rolled back at its fault");

    open.note_unfinished_records();
    send(&mut ledger, &mut open);
    open.abandon();
    open.abandon();
    assert_eq!(open.take_rollback(), Some(Action::Rollback));
    assert_eq!(open.take_rollback(), None);
}
