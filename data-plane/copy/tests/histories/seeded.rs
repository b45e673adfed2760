//! Runs the conformance suite's histories against a target in memory.

/// In 679 and 805, an older worker leaves journal pages behind. In 12259, a spool drains through a tiny window.
/// In 18893, one statement deletes one parent of a row and updates another.
/// In 26832, a prune reaches a table that the other sink holds.
const PAST_FAILURES: [u64; 5] = [679, 805, 12259, 18893, 26832];

#[test]
fn copies_show_only_states_of_the_source_and_end_equal() {
    towpath_copy_conformance::check_in_memory(0..500, &PAST_FAILURES);
}
