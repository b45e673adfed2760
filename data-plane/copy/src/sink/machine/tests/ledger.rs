//! The two versions of the stored state.

use super::{add_table, ledger_of, table, two_tables};
use crate::sink::state::{Status, Stored};
use crate::sink::target::Action;

#[test]
fn a_rollback_leaves_nothing_to_store() {
    let mut ledger = two_tables();
    let before = ledger.checkpoint();

    ledger.stream_mut().position = 9;
    ledger.update(1, |table| table.freeze("a test", 0));
    add_table(&mut ledger);
    assert_eq!(ledger.committed().position, 0);
    ledger.roll_back();

    assert_eq!(ledger.checkpoint(), before);
    assert_eq!(table(&ledger, 1).status(), Status::Live);
}

#[test]
fn only_a_commit_changes_the_expected_token() {
    let mut ledger = two_tables();
    let first = ledger.begin_action();

    ledger.roll_back();
    assert_eq!(ledger.begin_action(), first);

    ledger.commit();
    let Action::Begin { token: stored, .. } = first else {
        panic!("{first:?}");
    };
    assert!(matches!(
        ledger.begin_action(),
        Action::Begin { expected, token, .. } if expected == stored && token != stored
    ));
}

#[test]
fn stray_pages_are_trimmed_until_a_trim_commits() {
    let mut ledger = ledger_of(&Stored {
        stream: two_tables().checkpoint().stream,
        ..Stored::default()
    });

    assert_eq!(ledger.trim_unused_journals(), [Action::Trim(None)]);
    ledger.roll_back();
    assert_eq!(ledger.trim_unused_journals(), [Action::Trim(None)]);
    ledger.commit();
    assert!(ledger.trim_unused_journals().is_empty());
}
