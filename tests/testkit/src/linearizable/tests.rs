//! Tests with known good and bad histories, and with many generated from a real execution order.

use proptest::prelude::*;

use super::*;

fn operation(invoked: u64, returned: u64, action: Action<u32>, answer: Answer<u32>) -> Operation<u32> {
    Operation {
        action,
        answer,
        invoked,
        returned,
    }
}

fn put(invoked: u64, returned: u64, value: u32) -> Operation<u32> {
    operation(invoked, returned, Action::Put(value), Answer::Done)
}

fn lost_put(invoked: u64, value: u32) -> Operation<u32> {
    operation(invoked, 0, Action::Put(value), Answer::Unknown)
}

fn read(invoked: u64, returned: u64, found: Option<u32>) -> Operation<u32> {
    operation(invoked, returned, Action::Read, Answer::Found(found))
}

fn verdict(operations: &[Operation<u32>]) -> Option<Verdict> {
    let history = History::from([("key".to_owned(), operations.to_vec())]);
    check(&history).err().map(|error| error.verdict)
}

fn is_linearizable(operations: &[Operation<u32>]) -> bool {
    let verdict = verdict(operations);
    assert_ne!(verdict, Some(Verdict::Undecided));
    verdict.is_none()
}

#[test]
fn read_must_return_the_last_completed_write() {
    assert!(is_linearizable(&[]));
    assert!(is_linearizable(&[
        read(0, 1, None),
        put(2, 3, 1),
        read(4, 5, Some(1))
    ]));
    assert!(!is_linearizable(&[put(0, 1, 1), read(2, 3, None)]));
    assert!(!is_linearizable(&[
        put(0, 1, 1),
        put(2, 3, 2),
        read(4, 5, Some(1))
    ]));
    assert!(
        !is_linearizable(&[read(0, 1, Some(1)), put(2, 3, 1)]),
        "a read of the future"
    );
}

#[test]
fn reads_concurrent_with_a_write_must_be_monotonic() {
    let write = put(0, 10, 1);
    assert!(is_linearizable(&[
        write.clone(),
        read(1, 2, None),
        read(3, 4, Some(1))
    ]));
    assert!(!is_linearizable(&[
        write.clone(),
        read(1, 2, Some(1)),
        read(3, 4, None)
    ]));
    assert!(
        is_linearizable(&[write, read(1, 4, Some(1)), read(2, 3, None)]),
        "these two overlap"
    );
}

#[test]
fn concurrent_writes_have_the_same_order_for_all_readers() {
    let writes = [put(0, 10, 1), put(0, 10, 2)];
    let with = |reads: &[Operation<u32>]| is_linearizable(&[&writes, reads].concat());
    assert!(with(&[
        read(1, 2, Some(1)),
        read(3, 4, Some(2)),
        read(11, 12, Some(2))
    ]));
    assert!(!with(&[
        read(1, 2, Some(1)),
        read(3, 4, Some(2)),
        read(11, 12, Some(1))
    ]));
}

#[test]
fn create_and_delete_results_depend_on_whether_the_key_exists() {
    let create = |from, to, value, answer| operation(from, to, Action::Create(value), answer);
    let delete = |from, to, answer| operation(from, to, Action::Delete, answer);
    assert!(is_linearizable(&[
        create(0, 1, 1, Answer::Done),
        create(2, 3, 2, Answer::Refused),
        read(4, 5, Some(1))
    ]));
    assert!(!is_linearizable(&[
        create(0, 1, 1, Answer::Done),
        create(2, 3, 2, Answer::Done)
    ]));
    assert!(!is_linearizable(&[create(0, 1, 1, Answer::Refused)]));

    assert!(is_linearizable(&[
        put(0, 1, 1),
        delete(2, 3, Answer::Done),
        delete(4, 5, Answer::Refused)
    ]));
    assert!(!is_linearizable(&[put(0, 1, 1), delete(2, 3, Answer::Refused)]));
    assert!(!is_linearizable(&[
        put(0, 1, 1),
        delete(2, 3, Answer::Done),
        delete(4, 5, Answer::Done)
    ]));
}

#[test]
fn update_succeeds_only_for_an_existing_key() {
    let update = |invoked, value, answer| operation(invoked, invoked + 1, Action::Update(value), answer);
    assert!(is_linearizable(&[
        put(0, 1, 1),
        update(2, 2, Answer::Done),
        read(4, 5, Some(2))
    ]));
    assert!(is_linearizable(&[
        update(0, 1, Answer::Refused),
        read(2, 3, None)
    ]));
    assert!(!is_linearizable(&[update(0, 1, Answer::Done)]));
    assert!(!is_linearizable(&[put(0, 1, 1), update(2, 2, Answer::Refused)]));
}

#[test]
fn unacknowledged_write_may_apply_late_but_at_most_once() {
    assert!(is_linearizable(&[lost_put(0, 1), read(100, 101, None)]));
    assert!(is_linearizable(&[
        lost_put(0, 1),
        read(1, 2, None),
        read(100, 101, Some(1))
    ]));

    assert!(
        !is_linearizable(&[lost_put(5, 1), read(1, 2, Some(1))]),
        "not before its call"
    );
    assert!(!is_linearizable(&[
        lost_put(0, 1),
        read(1, 2, Some(1)),
        put(3, 4, 2),
        read(5, 6, Some(1))
    ]));
    assert!(is_linearizable(&[
        lost_put(0, 1),
        put(3, 4, 2),
        read(5, 6, Some(1))
    ]));

    let failed = operation(0, 1, Action::Put(1), Answer::Failed);
    assert!(
        !is_linearizable(&[failed, read(2, 3, Some(1))]),
        "what has failed had no effect"
    );
}

#[test]
fn keys_are_checked_independently_and_the_error_names_the_key() {
    let history = History::from([
        ("good".to_owned(), vec![put(0, 1, 1), read(2, 3, Some(1))]),
        ("stale".to_owned(), vec![put(0, 1, 1), read(2, 3, None)]),
    ]);
    let error = check(&history).unwrap_err();
    assert_eq!(error.key, "stale");
    assert_eq!(
        error.to_string(),
        "the history of \"stale\" is not linearizable: no order explains more than 1 of these operations\n  \
         0..1 Put(1) -> Done\n  2..3 Read -> Found(None)\n"
    );
}

#[test]
fn checker_handles_long_histories_with_many_unacknowledged_writes() {
    let mut operations: Vec<Operation<u32>> = (0..2_000)
        .flat_map(|number| {
            let at = u64::from(number) * 10;
            [put(at, at + 12, number), read(at + 13, at + 14, Some(number))]
        })
        .collect();
    assert!(is_linearizable(&operations[..1]));
    // Each write overlaps with the next one, so only the reads fix the order.
    operations.retain(|operation| operation.action != Action::Read);
    operations.push(read(30_000, 30_001, Some(1_999)));
    operations.extend((0..20).map(|number| lost_put(number, 5_000)));
    assert!(is_linearizable(&operations));
}

/// A deposed leader leaves many writes unanswered, while it still answers reads.
#[test]
fn many_unacknowledged_writes_between_reads_are_decided() {
    let mut operations = vec![put(0, 1, 0)];
    for number in 1..=60 {
        let at = u64::from(number) * 10;
        let action = match number % 3 {
            0 => Action::Delete,
            1 => Action::Put(number),
            _ => Action::Create(number),
        };
        operations.push(operation(at, 0, action, Answer::Unknown));
        operations.push(read(at + 1, at + 2, Some(0)));
    }
    operations.push(read(1_000, 1_001, Some(2)));
    assert!(is_linearizable(&operations));

    operations.push(read(1_002, 1_003, Some(0)));
    assert!(!is_linearizable(&operations));
}

/// A leader without a majority holds many writes, and acknowledges them once it has one again.
#[test]
fn many_overlapping_writes_are_decided() {
    let mut operations: Vec<_> = (0..40).map(|value| put(0, 1, value)).collect();
    operations.push(read(2, 3, Some(0)));
    assert!(is_linearizable(&operations));

    operations.push(read(4, 5, Some(1)));
    assert!(!is_linearizable(&operations));
}

#[test]
fn history_with_too_many_orders_fails_instead_of_running_forever() {
    let write_and_read = |value| [put(0, 1, value), read(2, 3, Some(value))];
    let operations: Vec<_> = (0..40).flat_map(write_and_read).collect();
    assert_eq!(verdict(&operations), Some(Verdict::Undecided));
}

/// An operation as it really happened, with the client's latency before and after it took effect.
#[derive(Debug, Clone)]
struct Event {
    action: Action<u32>,
    before: u64,
    after: u64,
    is_lost: bool,
    had_effect: bool,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let action = prop_oneof![
        (0..1_000u32).prop_map(Action::Create),
        (0..1_000u32).prop_map(Action::Put),
        (0..1_000u32).prop_map(Action::Update),
        Just(Action::Delete),
        Just(Action::Read),
        Just(Action::Read),
    ];

    let event = (
        action,
        0..40u64,
        0..40u64,
        prop::bool::weighted(0.1),
        any::<bool>(),
    )
        .prop_map(|(action, before, after, is_lost, had_effect)| Event {
            action,
            before,
            after,
            is_lost,
            had_effect,
        });
    prop::collection::vec(event, 1..40)
}

/// Builds the history that the clients observed. Event `n` took effect at time `100 + 10 * n`.
fn history_of(events: &[Event]) -> Vec<Operation<u32>> {
    let mut value = None;
    let mut operations = Vec::new();
    for (number, event) in (0u64..).zip(events) {
        let at = 100 + 10 * number;
        let mut answer = match (&event.action, value) {
            (Action::Read, value) => Answer::Found(value),
            (Action::Create(_), Some(_)) | (Action::Update(_) | Action::Delete, None) => Answer::Refused,
            (Action::Create(_) | Action::Put(_) | Action::Update(_) | Action::Delete, _) => Answer::Done,
        };

        if answer == Answer::Done && (!event.is_lost || event.had_effect) {
            value = match event.action {
                Action::Create(new) | Action::Put(new) | Action::Update(new) => Some(new),
                Action::Delete | Action::Read => None,
            };
        }
        if event.is_lost {
            answer = Answer::Unknown;
        }

        operations.push(operation(
            at - event.before,
            at + event.after,
            event.action.clone(),
            answer,
        ));
    }
    operations
}

/// Short histories with arbitrary answers and few values, many of which are not linearizable.
fn arbitrary_history() -> impl Strategy<Value = Vec<Operation<u32>>> {
    let write = prop_oneof![
        (0..3u32).prop_map(Action::Create),
        (0..3u32).prop_map(Action::Put),
        (0..3u32).prop_map(Action::Update),
        Just(Action::Delete),
    ];
    let answer = prop_oneof![2 => Just(Answer::Done), 1 => Just(Answer::Refused), 4 => Just(Answer::Unknown)];
    let found = prop::option::weighted(0.8, 0..3u32).prop_map(Answer::Found);
    let exchange = prop_oneof![3 => (write, answer), 1 => (Just(Action::Read), found)];

    let timed = (0..12u64, 0..6u64, exchange)
        .prop_map(|(invoked, took, (action, answer))| operation(invoked, invoked + took, action, answer));
    prop::collection::vec(timed, 1..9)
}

/// Tries every order, without the checker's pruning.
fn has_valid_order(operations: &[Operation<u32>], value: Option<u32>) -> bool {
    let known = operations.iter().filter(|other| other.answer != Answer::Unknown);
    let Some(deadline) = known.map(|other| other.returned).min() else {
        return true;
    };

    (0..operations.len()).any(|index| {
        let mut rest = operations.to_vec();
        let next = rest.remove(index);
        let (answer, after) = match (next.action, value) {
            (Action::Read, _) => (Answer::Found(value), value),
            (Action::Create(_), Some(_)) | (Action::Update(_) | Action::Delete, None) => {
                (Answer::Refused, value)
            }
            (Action::Create(new) | Action::Put(new) | Action::Update(new), _) => (Answer::Done, Some(new)),
            (Action::Delete, _) => (Answer::Done, None),
        };
        let is_explained =
            next.answer == answer || (next.answer == Answer::Unknown && answer == Answer::Done);
        next.invoked <= deadline && is_explained && has_valid_order(&rest, after)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    #[test]
    fn pruned_search_agrees_with_trying_every_order(operations in arbitrary_history()) {
        prop_assert_eq!(is_linearizable(&operations), has_valid_order(&operations, None));
    }
}

proptest! {
    #[test]
    fn generated_linearizable_history_is_accepted(events in events(), swap in any::<prop::sample::Index>()) {
        let mut operations = history_of(&events);
        prop_assert!(is_linearizable(&operations));
        let last = operations.len() - 1;
        let swapped = swap.index(operations.len());
        operations.swap(swapped, last);
        prop_assert!(is_linearizable(&operations), "in whatever order they are named");
    }

    #[test]
    fn history_with_a_stale_read_is_rejected(events in events(), after in any::<prop::sample::Index>()) {
        let mut operations = history_of(&events);
        // Append two sequential writes of unique values after the rest of the history.
        let end = 1_000 + after.index(1_000) as u64;
        operations.push(put(end, end + 1, 7_001));
        operations.push(put(end + 2, end + 3, 7_002));
        prop_assert!(is_linearizable(&operations));
        operations.push(read(end + 4, end + 5, Some(7_001)));
        prop_assert!(!is_linearizable(&operations));
    }
}
