//! Handles a record's final outcome: writes to the success or error topic, sends it to the DLQ, or fails the task.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{
    ConnectorError, ErrorKind, RecordReference, Result, SinkRecord, SinkTaskContext, TopicRecord,
};
use tracing::warn;

use crate::client::{MAX_KEPT_BYTES, Response};
use crate::endpoint::Request;
use crate::settings::Values;
use crate::template::plain;

/// How much of a response body is shown in an error.
const MAX_EXCERPT_CHARS: usize = 400;
/// The statuses that reject a request's content. Others, such as 409 or 500, can change with the server's state.
const INVALID_REQUEST: [u16; 4] = [400, 413, 414, 422];

/// The parts of a record that a report needs.
pub(crate) struct Origin {
    pub(crate) reference: RecordReference,
    key: Option<Vec<u8>>,
    timestamp: Option<i64>,
}

/// The last attempt to deliver a record.
#[derive(Clone, Copy, Default)]
pub(crate) struct Attempt<'a> {
    pub(crate) request: Option<&'a Request>,
    pub(crate) response: Option<&'a Response>,
    /// Whether the failure is caused by the endpoint or the configuration rather than by the record.
    pub(crate) breaks_pipeline: bool,
}

pub(crate) struct Reporter {
    results: Option<ReportTopic>,
    errors: Option<ReportTopic>,
    adds_http_details: bool,
    skips_errors: bool,
    logs_skipped: bool,
    /// Whether errors include the response body. Bodies often echo the record, so this is true only if the user allows
    /// records in logs.
    shows_responses: bool,
}

struct ReportTopic {
    name: String,
    has_json_keys: bool,
    has_json_values: bool,
}

impl Origin {
    pub(crate) fn from_record(consumed: &SinkRecord) -> Self {
        Self {
            reference: consumed.reference(),
            key: plain(&consumed.record.key),
            timestamp: consumed.record.timestamp,
        }
    }
}

impl Reporter {
    pub(crate) fn read(values: &Values<'_>) -> Self {
        Self {
            results: ReportTopic::read(values, "result"),
            errors: ReportTopic::read(values, "error"),
            adds_http_details: values.is("report.errors.as", "http_response"),
            skips_errors: ["ignore", "log"]
                .iter()
                .any(|word| values.is("behavior.on.error", word)),
            logs_skipped: values.is("behavior.on.error", "log"),
            shows_responses: values
                .given
                .get("errors.log.include.messages")
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
        }
    }

    pub(crate) fn delivered(&self, context: &SinkTaskContext, origin: &Origin, response: &Response) {
        if let Some(topic) = &self.results {
            context.write(topic.record(context, origin, &response.body));
        }
    }

    /// Whether `errors.tolerance` decides what happens to a failed record, and skips it.
    pub(crate) fn skips_bad_records(&self, context: &SinkTaskContext) -> bool {
        !self.skips_errors && context.tolerates_errors() && context.keeps_reports()
    }

    /// Reports a failed record. Returns an error if the task must fail instead of skipping it.
    pub(crate) fn failed(
        &self,
        context: &SinkTaskContext,
        origin: &Origin,
        error: ConnectorError,
        attempt: Attempt<'_>,
    ) -> Result<()> {
        if let Some(topic) = &self.errors {
            let text = match attempt.response {
                Some(Response { body, .. }) if !body.is_empty() => format!("{error}: {body}"),
                _ => error.to_string(),
            };
            let mut report = topic.record(context, origin, &context.masked(&text));
            if self.adds_http_details {
                report.headers.extend(attempt.headers(context, &error));
            }
            context.write(report);
        }

        let error = self.with_response(context, error, attempt.response);
        let place = origin.reference.place();
        if self.skips_errors {
            if self.logs_skipped {
                let error = context.masked(error.message());
                warn!(topic = %place.topic, partition = place.partition, offset = place.offset, %error, "record skipped");
            }
            context.leave_out(&origin.reference, error);
            return Ok(());
        }

        let advice = if attempt.breaks_pipeline {
            "check the endpoint, the URL and the credentials; `errors.tolerance` does not skip this error, but \
             `behavior.on.error=log` does in Confluent's class"
        } else if self.skips_bad_records(context) {
            return context.report_or_fail(&origin.reference, error);
        } else {
            "to skip such records, set `errors.tolerance=all` and a dead letter topic"
        };
        let what = format!(
            "could not deliver the record at offset {} of topic \"{}\", partition {} ({advice})",
            place.offset, place.topic, place.partition
        );

        // Classify an invalid request as a data error, which causes no automatic restart. A restart would only send the
        // rejected request again.
        let is_invalid = attempt
            .response
            .is_some_and(|response| INVALID_REQUEST.contains(&response.status.as_u16()));
        let kind = if is_invalid { ErrorKind::Data } else { error.kind() };
        Err(ConnectorError::new(kind, what).with_source(error))
    }

    /// Appends the start of the response body to an error. If `shows_responses` is off, appends a hint on enabling it.
    fn with_response(
        &self,
        context: &SinkTaskContext,
        error: ConnectorError,
        response: Option<&Response>,
    ) -> ConnectorError {
        let Some(body) = response
            .map(|response| response.body.trim())
            .filter(|body| !body.is_empty())
        else {
            return error;
        };
        let message = if self.shows_responses {
            let masked = context.masked(body);
            let one_line = masked.chars().map(|c| if c.is_control() { ' ' } else { c });
            format!(
                "{error}: {}",
                one_line.take(MAX_EXCERPT_CHARS).collect::<String>()
            )
        } else {
            format!("{error}; set `errors.log.include.messages=true` to see the response body")
        };
        ConnectorError::new(error.kind(), message)
    }
}

impl ReportTopic {
    fn read(values: &Values<'_>, kind: &str) -> Option<Self> {
        let key = |rest| format!("reporter.{kind}.topic.{rest}");
        let is_wanted = values.given.contains_key(&key("name"))
            || values.optional("reporter.bootstrap.servers").is_some();
        Some(Self {
            name: values.optional(&key("name")).filter(|_| is_wanted)?.to_owned(),
            has_json_keys: values.is(&key("key.format"), "json"),
            has_json_values: values.is(&key("value.format"), "json"),
        })
    }

    fn record(&self, context: &SinkTaskContext, origin: &Origin, text: &str) -> TopicRecord {
        let encode = |text: &[u8], is_json| {
            if is_json {
                serde_json::Value::from(String::from_utf8_lossy(text))
                    .to_string()
                    .into()
            } else {
                Bytes::copy_from_slice(text)
            }
        };

        let place = origin.reference.place();
        let mut headers = vec![
            header("input_record_topic", &place.topic),
            header("input_record_partition", place.partition),
            header("input_record_offset", place.offset),
        ];
        headers.extend(
            origin
                .timestamp
                .map(|millis| header("input_record_timestamp", millis)),
        );

        // Connector names may have characters that Kafka refuses in topic names.
        let is_illegal = |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c);
        let connector = context.connector().replace(is_illegal, "_");
        TopicRecord {
            topic: self.name.replace("${connector}", &connector).into(),
            key: origin.key.as_ref().map(|key| encode(key, self.has_json_keys)),
            value: Some(encode(text.as_bytes(), self.has_json_values)),
            headers,
        }
    }
}

impl Attempt<'_> {
    fn headers(self, context: &SinkTaskContext, error: &ConnectorError) -> Vec<(Arc<str>, Option<Bytes>)> {
        let mut headers = vec![header("error_message", context.masked(error.message()))];
        if let Some(Request { target, body, .. }) = self.request {
            // Omit the user info and the query, which can contain credentials.
            headers.push(header(
                "url",
                context.masked(&(target.url.origin().ascii_serialization() + target.url.path())),
            ));
            headers.push((
                "payload".into(),
                Some(body.slice(..body.len().min(MAX_KEPT_BYTES))),
            ));
        }
        if let Some(Response { status, body, .. }) = self.response {
            headers.push(header("status_code", status.as_u16()));
            headers.push(header(
                "reason_phrase",
                status.canonical_reason().unwrap_or_default(),
            ));
            headers.push(header("response_content", context.masked(body)));
        }
        headers
    }
}

fn header(name: &str, value: impl ToString) -> (Arc<str>, Option<Bytes>) {
    (name.into(), Some(value.to_string().into()))
}
