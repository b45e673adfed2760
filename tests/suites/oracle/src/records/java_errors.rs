//! Parses record errors from the Java worker's log, which is the only place where Kafka Connect reports skipped source
//! records.

use super::outcome::RecordError;

const BEGIN: &str = "Error encountered in task ";

/// The errors of a connector's only task, in the order of the log.
pub(super) fn parse(connector: &str, log: &str) -> Vec<RecordError> {
    let entries = log.split(BEGIN).skip(1);
    entries
        .filter_map(|entry| parse_entry(entry.strip_prefix(connector)?))
        .collect()
}

fn parse_entry(entry: &str) -> Option<RecordError> {
    let (head, exception) = entry.split_once(".LogReporter")?;
    let (_, exception) = exception.split_once('\n')?;
    Some(RecordError {
        number: between(head, "sourceOffset={n=", "}")?.parse().ok()?,
        stage: between(head, "Executing stage '", "'")?.to_owned(),
        class: between(head, "with class '", "'")?.to_owned(),
        message: message_of(exception),
    })
}

fn between<'t>(text: &'t str, before: &str, after: &str) -> Option<&'t str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

/// The message of an exception that was printed with its trace.
pub(super) fn message_of(printed: &str) -> String {
    let text = printed.split("\n\tat ").next().unwrap_or_default();
    // Cut at the next log entry, which directly follows an exception that has no stack trace.
    let text = text.split("\n[20").next().unwrap_or_default();
    let text = text
        .split("\nCaused by: ")
        .next()
        .unwrap_or_default()
        .trim_end_matches('\n');
    text.split_once(": ")
        .map_or_else(|| "null".to_owned(), |(_, message)| message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_error_is_parsed_from_the_kafka_connect_log() {
        let log = "[2026-01-01 00:00:00,000] ERROR Error encountered in task j1-0. Executing stage 'VALUE_CONVERTER' with class \
                   'org.X', where source record is = SourceRecord{sourcePartition={file=records}, sourceOffset={n=3}} \
                   ConnectRecord{topic='a'}. (org.apache.kafka.connect.runtime.errors.LogReporter$Source)\n\
                   org.apache.kafka.connect.errors.DataException: Invalid type: x\n\tat org.X.y(X.java:1)\n\
                   [2026-01-01 00:00:00,000] WARN other (x)\n";
        let errors = parse("j1-0", log);
        assert_eq!(errors.len(), 1);
        assert_eq!(
            (errors[0].number, errors[0].message.as_str()),
            (3, "Invalid type: x")
        );
        assert!(parse("j12-0", log).is_empty());
    }
}
