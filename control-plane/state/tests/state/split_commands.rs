//! Commands that are split across several Raft log entries.

use towpath_state::{ClusterState, Collected, Command, CommandPart, Expect};
use towpath_types::{ConnectorKind, TargetState};

use crate::cluster::{config, name};

fn put(value: &str) -> Command {
    Command::PutConnector {
        name: name("orders"),
        config: config(&[("connector.class", "FileSource"), ("text", value)]),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
    }
}

#[test]
fn split_command_is_reassembled_across_snapshots() {
    let command = put(&"ä\"€\n𝄞".repeat(50));
    for bytes in [4, 7, 100, 100_000] {
        let parts = CommandPart::cut(&command, "a", bytes);
        let mut state = ClusterState::new();
        for (left, part) in (0..parts.len()).rev().zip(&parts) {
            let part: CommandPart = serde_json::from_str(&serde_json::to_string(part).unwrap()).unwrap();
            let collected = state.collect(&part).unwrap();
            if left > 0 {
                assert_eq!(collected, Collected::Unfinished);
                state = ClusterState::decode(&state.encode()).unwrap();
            } else {
                assert_eq!(collected, Collected::Whole(Box::new(command.clone())));
            }
        }
        assert!(state == ClusterState::new(), "nothing is left of the parts");
    }
}

#[test]
fn parts_of_different_commands_are_never_combined() {
    let (one, two) = (
        CommandPart::cut(&put("1"), "a", 50),
        CommandPart::cut(&put("2"), "b", 50),
    );
    assert!(one.len() > 2);
    let mut state = ClusterState::new();
    assert_eq!(state.collect(&one[0]).unwrap(), Collected::Unfinished);
    assert_eq!(state.collect(&two[0]).unwrap(), Collected::Unfinished);
    assert_eq!(state.collect(&one[1]).unwrap(), Collected::Missing);
    assert_eq!(state.collect(&two[2]).unwrap(), Collected::Missing);
    let last = two[1..].iter().map(|part| state.collect(part).unwrap()).last();
    assert_eq!(last, Some(Collected::Whole(Box::new(put("2")))));
    state.collect(&one[0]).unwrap();
    assert_eq!(state.collect(&CommandPart::none()).unwrap(), Collected::Dropped);
    assert!(state == ClusterState::new(), "what was given up takes no room");
}
