//! Turns a status trace into the message of a reason. Native and Java traces have the same format.

use towpath_state::is_wrapper;

/// The maximum length of one cause. Native errors end with advice, which must fit.
const MAX_CAUSE_BYTES: usize = 1_024;
/// The most causes in a message: the outermost, which says what was attempted, and the innermost ones.
const MAX_CAUSES: usize = 3;
const CAUSED_BY: &str = "Caused by: ";
/// The package of Kafka Connect's own exceptions, whose names add nothing to their messages.
const CONNECT_ERRORS: &str = "org.apache.kafka.connect.errors.";

/// Returns the chain of causes on one line, without stack frames, generic wrappers and repetitions.
pub(super) fn causes(trace: &str) -> String {
    let mut chain: Vec<String> = Vec::new();
    let mut wrapper = None;
    let mut lines = trace.lines().filter(|line| !line.trim().is_empty()).peekable();
    let mut heading = lines.next();
    while let Some(line) = heading {
        let mut cause = without_packages(line.trim());

        // Include the next line only after a colon, which introduces the real message. Other lines can quote the values
        // of a row.
        let is_text = |next: &&str| !next.starts_with('\t') && !next.starts_with(CAUSED_BY);
        if cause.ends_with(':')
            && let Some(next) = lines.next_if(is_text)
        {
            cause = format!("{cause} {}", without_packages(next.trim()));
        }

        if is_wrapper(&cause) {
            wrapper.get_or_insert(cause);
        } else if chain.last().is_none_or(|outer| !outer.contains(&cause)) {
            chain.push(cause);
        }
        heading = lines.find_map(|line| line.strip_prefix(CAUSED_BY));
    }

    if chain.len() > MAX_CAUSES {
        chain.drain(1..=chain.len() - MAX_CAUSES);
    }
    if chain.is_empty() {
        chain.push(wrapper.unwrap_or_else(|| "the worker reported no cause".to_owned()));
    }

    let short = |cause: &String| truncated(cause.trim_end_matches('.'), MAX_CAUSE_BYTES);
    chain.iter().map(short).collect::<Vec<_>>().join(": ")
}

/// Shortens the exception classes at the start of a line, as in `java.net.UnknownHostException: db`.
fn without_packages(line: &str) -> String {
    let mut classes = String::new();
    let mut rest = line;
    while let Some((class, message)) = rest.split_once(": ").filter(|(class, _)| is_exception(class)) {
        if !class.starts_with(CONNECT_ERRORS) {
            classes.push_str(class.rsplit('.').next().unwrap_or(class));
            classes.push_str(": ");
        }
        rest = message;
    }
    classes + rest
}

/// Removes the remaining exception classes from the result of [`causes`].
pub(super) fn without_classes(causes: &str) -> String {
    let texts: Vec<_> = causes.split(": ").filter(|part| !is_exception(part)).collect();
    texts.join(": ")
}

fn is_exception(word: &str) -> bool {
    (word.ends_with("Exception") || word.ends_with("Error")) && !word.contains(' ')
}

pub(crate) fn truncated(text: &str, max_bytes: usize) -> String {
    match text.split_at(text.floor_char_boundary(max_bytes)) {
        (all, "") => all.to_owned(),
        (kept, _) => format!("{kept}…"),
    }
}
