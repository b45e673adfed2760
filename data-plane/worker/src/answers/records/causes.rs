//! Groups dead letters by the error in their context headers.

use std::cmp::Reverse;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use indexmap::IndexMap;
use towpath_kafka_api::ConsumedRecord;
use towpath_wire::v1;

use super::dead_letters::{context, id_of};
use super::shown::brief;

const NO_CONTEXT: &str = "no cause was recorded: set `errors.deadletterqueue.context.headers.enable=true`";

pub(super) fn by_cause(mut letters: Vec<ConsumedRecord>) -> Vec<v1::DeadLetterCause> {
    letters.sort_by_key(|letter| Reverse((letter.offset, letter.partition)));
    let mut causes = IndexMap::new();
    for letter in &letters {
        let cause = cause_of(letter);
        let cause = causes.entry(cause.id.clone()).or_insert(cause);
        cause.letters.push(id_of(letter));
    }

    let mut causes: Vec<_> = causes.into_values().collect();
    causes.sort_by_key(|cause| Reverse(cause.letters.len()));
    causes
}

/// Returns the cause of a dead letter, without any letters.
pub(super) fn cause_of(letter: &ConsumedRecord) -> v1::DeadLetterCause {
    let [stage, class] = ["stage", "class.name"].map(|name| brief(context(letter, name).unwrap_or_default()));
    let message = with_causes(
        context(letter, "exception.message").unwrap_or(NO_CONTEXT),
        context(letter, "exception.stacktrace").unwrap_or_default(),
    );
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&stage, &class, shape(&message))) >> 24;

    v1::DeadLetterCause {
        id: format!("{hash:010x}"),
        stage,
        class,
        message,
        ..v1::DeadLetterCause::default()
    }
}

/// Appends the `Caused by:` messages of the stack trace. Converters wrap all errors in one generic message, so only the
/// trace has the cause.
fn with_causes(message: &str, trace: &str) -> String {
    let mut text = message.to_owned();
    for line in trace.lines().filter_map(|line| line.strip_prefix("Caused by: ")) {
        // The line is `CLASS: MESSAGE`, or only the class.
        let cause = line.split_once(": ").map_or(line, |(_, message)| message).trim();
        if !text.contains(cause) {
            text = brief(&format!("{}: {cause}", text.trim_end_matches([':', ' '])));
        }
    }
    brief(&text)
}

/// Strips the parts of a message that vary between records: text in quotes or parentheses, and words with digits.
fn shape(message: &str) -> Vec<&str> {
    let words = message
        .split(['"', '(', ')'])
        .step_by(2)
        .flat_map(str::split_whitespace);
    words
        .filter(|word| !word.starts_with('\'') && !word.contains(char::is_numeric))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_causes_of_a_java_stack_trace_are_added_once() {
        let trace = "a.DataException: Failed to deserialize: \n\tat a.B.c(B.java:1)\n\
                     Caused by: a.SerializationException: Error reading\n\tat a.B.d(B.java:2)\n\
                     Caused by: java.io.IOException: Unknown magic byte!\n\t... 17 more\n";
        let whole = "Failed to deserialize: Error reading: Unknown magic byte!";
        assert_eq!(with_causes("Failed to deserialize: ", trace), whole);
        assert_eq!(with_causes(whole, trace), whole);
        assert_eq!(
            with_causes("no number", "a.DataException: no number\n"),
            "no number"
        );
    }
}
