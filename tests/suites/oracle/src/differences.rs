//! The intentional differences from Kafka Connect. Each matches a row of `docs/migrate/differences.md`, which gives the reason;
//! a test enforces this.

use serde_json::Value as Json;

use crate::answers::same_text;
use crate::records::Difference;
use crate::systems::Answer;

/// An intentional difference: the start of its row in the manual, and a predicate that recognizes it.
struct Wanted<F> {
    row: &'static str,
    applies: F,
}

type OfAnswers = fn(&Answer, &Answer) -> bool;
type OfMembers = fn(&str, &Json, &Json) -> bool;
type OfRecords = fn(&Difference) -> bool;

const ANSWERS: &[Wanted<OfAnswers>] = &[Wanted {
    row: "A malformed request is answered with 400 and a clear message",
    applies: |java, towpath| {
        let java_message = message_of(java);
        let message = message_of(towpath);
        let is_same = same_text(java_message, message) || same_text(without_class(java_message), message);
        (java.status, towpath.status) == (500, 400)
            && (is_same || PARSERS.iter().any(|words| java_message.contains(words)))
    },
}];

/// Differences in one field of a response. The predicates take the field's name and both values.
const MEMBERS: &[Wanted<OfMembers>] = &[
    Wanted {
        row: "A task that could not start shows its version",
        applies: |name, java, towpath| name == "version" && java.is_null() && towpath.is_string(),
    },
    Wanted {
        row: "Validation recommends each plugin class once",
        applies: |name, java, towpath| {
            name == "recommended_values"
                && java.as_array().cloned().is_some_and(|mut classes| {
                    classes.dedup();
                    Some(&classes) == towpath.as_array()
                })
        },
    },
];

/// Fragments of Java's JSON parser errors and null pointer exceptions.
const PARSERS: [&str; 2] = ["[Source: ", "Cannot invoke \""];

const RECORDS: &[Wanted<OfRecords>] = &[
    Wanted {
        row: "An error message may have more text than Kafka Connect's",
        applies: |found| found.towpath.starts_with(&found.java),
    },
    Wanted {
        row: "A record that causes an internal Java exception in Kafka Connect is rejected",
        applies: |found| found.towpath != "none" && JVM_ERRORS.iter().any(|words| found.java.contains(words)),
    },
    Wanted {
        row: "Floating-point numbers are written with as few digits as they need",
        applies: |found| is_same_but_for_digits(&found.java, &found.towpath),
    },
    Wanted {
        row: "If a record has several errors, the message may name a different one",
        applies: |found| {
            let is_of_a_field = |text: &str| FIELD_ERRORS.iter().any(|words| text.contains(words));
            is_of_a_field(&found.java) && is_of_a_field(&found.towpath)
        },
    },
    Wanted {
        row: "An integer in JSON that needs more than 64 bits keeps its value",
        applies: |found| {
            let decimals = |text: &str| text.matches(r#"{"$decimal":"#).count();
            decimals(&found.towpath) > decimals(&found.java)
        },
    },
    Wanted {
        row: "JsonConverter reads NaN, the infinities and negative zero as it writes them",
        applies: |found| {
            let has_more =
                |word: &&str| found.towpath.matches(word).count() > found.java.matches(word).count();
            ["NaN", "Infinity", "-0.0"].iter().any(has_more) && found.java.contains("0.0")
        },
    },
    Wanted {
        row: "TimestampRouter checks `timestamp.format` when a task starts",
        applies: |found| {
            [&found.java, &found.towpath]
                .iter()
                .all(|text| text.contains("Timestamp missing on record: "))
        },
    },
];

/// Fragments of the errors that transforms report for a field that they cannot change.
const FIELD_ERRORS: [&str; 6] = [
    "Cannot mask value of type",
    " (class java.lang.String) to ",
    "was out of range for requested data type",
    "Cast transformation does not support casting from ",
    "A null value requires an optional schema",
    "Field does not exist: ",
];

/// Fragments of the JVM's messages for unhandled null values and bad casts.
const JVM_ERRORS: [&str; 3] = [
    "Cannot invoke \"",
    " cannot be cast to class ",
    "Cannot read the array length",
];

/// Whether the texts differ only in how they print floats. For example, `-2.14748365E9` and `-2.1474836E9` are the same
/// 32-bit number.
fn is_same_but_for_digits(java: &str, towpath: &str) -> bool {
    let sorted = |text: &str| {
        let parts = text.split([',', ' ', '{', '}', '[', ']', ':', '"', '\\', '=']);
        let mut parts: Vec<String> = parts.map(str::to_owned).collect();
        parts.sort_unstable();
        parts
    };

    let java = sorted(java);
    let towpath = sorted(towpath);
    let is_number = |text: &str| text.contains('.') && text.parse::<f32>().is_ok();
    java.len() == towpath.len()
        && java.iter().zip(&towpath).all(|(java, towpath)| {
            java == towpath
                || is_number(java) && is_number(towpath) && java.parse::<f32>() == towpath.parse::<f32>()
        })
}

fn message_of(answer: &Answer) -> &str {
    answer.body["message"].as_str().unwrap_or_default()
}

/// Strips the exception class names that Kafka Connect prefixes to some messages.
fn without_class(message: &str) -> &str {
    let mut rest = message;
    while let Some((class, after)) = rest.split_once(": ")
        && class.starts_with("org.apache.kafka.")
    {
        rest = after;
    }
    rest
}

/// The manual's row that documents this difference in a response field, if any.
pub(crate) fn wanted_member(name: &str, java: &Json, towpath: &Json) -> Option<&'static str> {
    let mut rows = MEMBERS
        .iter()
        .filter(|wanted| (wanted.applies)(name, java, towpath));
    rows.next().map(|wanted| wanted.row)
}

/// The manual's row that documents this difference between responses, if any.
pub(crate) fn wanted_answer(java: &Answer, towpath: &Answer) -> Option<&'static str> {
    let mut rows = ANSWERS.iter().filter(|wanted| (wanted.applies)(java, towpath));
    rows.next().map(|wanted| wanted.row)
}

/// The manual's row that documents this difference between record outcomes, if any.
pub(crate) fn wanted_outcome(found: &Difference) -> Option<&'static str> {
    let mut rows = RECORDS.iter().filter(|wanted| (wanted.applies)(found));
    rows.next().map(|wanted| wanted.row)
}

#[cfg(test)]
mod tests {
    use towpath_testkit::repository_root;

    use super::*;

    #[test]
    fn comparison_accepts_the_same_float_with_fewer_digits() {
        let java = r#"{"value":"{\"a\":-2.14748365E9,\"b\":1}"}"#;
        assert!(is_same_but_for_digits(
            java,
            r#"{"value":"{\"b\":1,\"a\":-2.1474836E9}"}"#
        ));
        assert!(!is_same_but_for_digits(
            java,
            r#"{"value":"{\"b\":1,\"a\":-2.1474E9}"}"#
        ));
    }

    #[test]
    fn intended_differences_are_all_documented() {
        let manual = std::fs::read_to_string(repository_root().join("docs/migrate/differences.md")).unwrap();
        let rows = ANSWERS
            .iter()
            .map(|wanted| wanted.row)
            .chain(MEMBERS.iter().map(|wanted| wanted.row))
            .chain(RECORDS.iter().map(|wanted| wanted.row));
        let missing: Vec<&str> = rows
            .filter(|row| !manual.contains(&format!("\n| {row}")))
            .collect();
        assert!(
            missing.is_empty(),
            "not in docs/migrate/differences.md: {missing:?}"
        );
    }
}
