//! Shortens a unit's error trace, which has the form of a Java stack trace.

/// The maximum size of a trace that is sent and stored.
pub const MAX_TRACE_BYTES: usize = 8 * 1024;

/// The prefix of a cause line.
const CAUSE: &str = "Caused by: ";
/// The maximum number of lines in a shortened trace. If there are more, the first ones and the root cause are kept.
const MAX_CAUSES: usize = 32;
const ELLIPSIS: char = '…';

/// Shortens a trace to at most [`MAX_TRACE_BYTES`]. A longer trace keeps its first line and its causes, each truncated
/// if needed.
pub fn shortened_trace(trace: String) -> String {
    if trace.len() <= MAX_TRACE_BYTES {
        return trace;
    }

    let note = format!("(shortened: the whole trace has {} bytes)\n", trace.len());
    let mut lines: Vec<&str> = trace
        .lines()
        .enumerate()
        .filter(|(number, line)| *number == 0 || line.starts_with(CAUSE))
        .map(|(_, line)| line)
        .collect();
    if lines.len() > MAX_CAUSES {
        let last = lines.pop();
        lines.truncate(MAX_CAUSES - 1);
        lines.extend(last);
    }

    // Reserve an ellipsis and a newline for each line.
    let budget = MAX_TRACE_BYTES - note.len() - lines.len() * (ELLIPSIS.len_utf8() + 1);
    let share = share(lines.iter().map(|line| line.len()).collect(), budget);

    let mut shortened = String::with_capacity(MAX_TRACE_BYTES);
    for line in lines {
        let (kept, _) = line.split_at(line.floor_char_boundary(share));
        shortened.push_str(kept);
        if kept.len() < line.len() {
            shortened.push(ELLIPSIS);
        }
        shortened.push('\n');
    }
    shortened + &note
}

/// Returns the length at which to truncate lines so that all fit in `budget`. Short lines leave more room for long
/// ones.
fn share(mut lengths: Vec<usize>, budget: usize) -> usize {
    lengths.sort_unstable();
    let mut left = budget;
    for (number, length) in lengths.iter().enumerate() {
        let share = left / (lengths.len() - number);
        if *length > share {
            return share;
        }
        left -= length;
    }
    budget
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_stack_trace_is_not_truncated() {
        let trace = format!("first\n{}Caused by: x\n", "\tat somewhere\n".repeat(100));
        assert_eq!(shortened_trace(trace.clone()), trace);
    }

    #[test]
    fn a_long_trace_keeps_its_first_line_and_its_causes() {
        let frames = "\tat somewhere\n".repeat(1_000);
        let trace = format!("first\n{frames}Caused by: second\n{frames}Caused by: third\n");
        let bytes = trace.len();
        assert_eq!(
            shortened_trace(trace),
            format!(
                "first\nCaused by: second\nCaused by: third\n(shortened: the whole trace has {bytes} bytes)\n"
            )
        );
    }

    #[test]
    fn long_exception_message_is_truncated_to_keep_the_causes() {
        let long = "ü".repeat(20_000);
        let shortened = shortened_trace(format!("first {long}\nCaused by: {long}\nCaused by: short\n"));
        assert!(shortened.len() <= MAX_TRACE_BYTES);
        assert!(shortened.len() > MAX_TRACE_BYTES - 16, "all room is used");
        let lines: Vec<&str> = shortened.lines().collect();
        assert!(lines[0].starts_with("first ü") && lines[0].ends_with("ü…"));
        assert!(lines[1].starts_with("Caused by: ü") && lines[1].ends_with("ü…"));
        assert_eq!(lines[2], "Caused by: short");
    }

    #[test]
    fn truncated_stack_trace_keeps_the_root_cause() {
        let causes: String = (0..2_000).map(|n| format!("Caused by: {n}\n")).collect();
        let shortened = shortened_trace(format!("first\n{causes}"));
        assert!(shortened.starts_with("first\nCaused by: 0\n"));
        assert!(shortened.contains("Caused by: 1999\n"), "{shortened}");
    }
}
