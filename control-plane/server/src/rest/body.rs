//! Parses request bodies with the same rules as Kafka Connect. Error messages use the wording that clients match on,
//! and do not quote configuration values.

mod offsets;

use std::fmt;

use axum::body::Bytes;
use indexmap::IndexMap;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use towpath_config_files::json_comments;
use towpath_config_files::text::{self, DecodeError};
use towpath_types::{ConnectorConfig, TargetState};

use crate::app::{MAX_CONFIG_KEYS, NewConnector};

pub(crate) use offsets::offsets;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("The request body is missing or null")]
    Missing,
    #[error("Malformed JSON: {0}")]
    Malformed(serde_json::Error),
    #[error("Malformed JSON: {0}")]
    Encoding(DecodeError),
    #[error(
        "Malformed JSON: the body has no line breaks, so a comment hides the rest of it. `curl -d @FILE` removes line \
         breaks: use `curl --data-binary @FILE`"
    )]
    CommentHidesRest,
    #[error(
        "Malformed JSON: a comma comes before the `}}` in line {line}; remove the comma after the last key"
    )]
    TrailingComma { line: usize },
    #[error("Cannot deserialize value: expected a JSON object but got {found}")]
    NoObject { found: &'static str },
    #[error("Cannot deserialize value of key '{key}': expected {expected} but got {found}")]
    WrongType {
        key: String,
        expected: &'static str,
        found: &'static str,
    },
    #[error(
        "A JSON object may have at most {MAX_CONFIG_KEYS} keys: remove keys, or divide the work among several connectors"
    )]
    TooManyKeys,
    #[error("Unrecognized field \"{field}\" ({known})")]
    UnknownField { field: String, known: &'static str },
    #[error("Cannot construct instance of an entry of 'offsets': expected a JSON object but got {found}")]
    NoOffset { found: &'static str },
    #[error("The 'config' member is missing or null")]
    NoConfig,
    #[error("Desired 'level' parameter was not specified in request.")]
    NoLevel,
    #[error("Invalid initial_state '{word}': must be one of RUNNING, PAUSED, STOPPED")]
    UnknownState { word: String },
}

type Object = IndexMap<String, Box<RawValue>>;

/// An object, or `None` if it has too many keys. The surplus keys are skipped without being allocated.
struct LimitedObject(Option<Object>);

impl<'de> Deserialize<'de> for LimitedObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(LimitedObjectVisitor)
    }
}

struct LimitedObjectVisitor;

impl<'de> Visitor<'de> for LimitedObjectVisitor {
    type Value = LimitedObject;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<LimitedObject, A::Error> {
        let mut object = Object::new();
        while let Some((key, value)) = members.next_entry()? {
            object.insert(key, value);
            if object.len() > MAX_CONFIG_KEYS {
                IgnoredAny.visit_map(members)?;
                return Ok(LimitedObject(None));
            }
        }
        Ok(LimitedObject(Some(object)))
    }
}

/// Replaces the comments in a JSON body with spaces. The length stays the same, so the request can still be forwarded.
pub(crate) fn without_comments(body: Bytes) -> Result<Bytes, BodyError> {
    // Pass invalid UTF-8 through unchanged, because the parser reports it.
    let Some(text) = str::from_utf8(&body).ok().filter(|text| text.contains('/')) else {
        return Ok(body);
    };
    let json = json_comments::blanked(text);

    let ends_in_comment = json.trim_end().len() < text.trim_end().len();
    let is_cut_off = |json: &str| serde_json::from_str::<IgnoredAny>(json).is_err_and(|error| error.is_eof());
    if ends_in_comment
        && !text.trim_end().contains(['\n', '\r'])
        && text::decode(json.as_bytes()).is_ok_and(|json| is_cut_off(&json))
    {
        return Err(BodyError::CommentHidesRest);
    }
    Ok(json.into())
}

/// Parses the body of `POST /connectors`, and trims the name.
pub(crate) fn create_request(body: &[u8]) -> Result<NewConnector, BodyError> {
    let mut name = None;
    let mut config = None;
    let mut initial_state = TargetState::Running;
    for (member, value) in object(body)? {
        match member.as_str() {
            "name" => name = scalar(&member, &value)?,
            "config" => config = nested_config(&member, &value)?,
            "initial_state" => {
                if let Some(word) = scalar(&member, &value)? {
                    initial_state = word.parse().map_err(|_| BodyError::UnknownState { word })?;
                }
            }
            _ => {
                return Err(BodyError::UnknownField {
                    field: member,
                    known: r#"3 known properties: "config", "name", "initial_state""#,
                });
            }
        }
    }

    Ok(NewConnector {
        // Like Java's `trim`, which strips all characters up to and including U+0020.
        name: name.unwrap_or_default().trim_matches(|c| c <= ' ').to_owned(),
        config: config.ok_or(BodyError::NoConfig)?,
        initial_state,
    })
}

/// Parses a body that is a connector configuration.
pub(crate) fn config(body: &[u8]) -> Result<ConnectorConfig, BodyError> {
    entries(object(body)?)
}

/// Parses the body of `PUT /admin/loggers/{name}`. Other fields are ignored, as in Kafka Connect.
pub(crate) fn log_level(body: &[u8]) -> Result<String, BodyError> {
    let object = object(body)?;
    let level = object.get("level").map(|level| scalar("level", level));
    level.transpose()?.flatten().ok_or(BodyError::NoLevel)
}

fn nested_config(member: &str, value: &RawValue) -> Result<Option<ConnectorConfig>, BodyError> {
    match kind(value) {
        Kind::Null => Ok(None),
        Kind::Object => entries(parse_object(value.get().as_bytes())?).map(Some),
        other => Err(BodyError::WrongType {
            key: member.to_owned(),
            expected: "a JSON object",
            found: other.words(),
        }),
    }
}

fn entries(object: Object) -> Result<ConnectorConfig, BodyError> {
    let mut config = ConnectorConfig::new();
    for (key, value) in object {
        match scalar(&key, &value)? {
            Some(text) => config.insert(key, text),
            None => config.insert_null(key),
        }
    }
    Ok(config)
}

fn object(body: &[u8]) -> Result<Object, BodyError> {
    let text = text::decode(body).map_err(BodyError::Encoding)?;
    let body = text.trim_ascii().as_bytes();
    if body.is_empty() {
        return Err(BodyError::Missing);
    }
    let value: Box<RawValue> = parse(body)?;
    match kind(&value) {
        Kind::Null => Err(BodyError::Missing),
        Kind::Object => parse_object(body),
        other => Err(BodyError::NoObject { found: other.words() }),
    }
}

fn parse_object(text: &[u8]) -> Result<Object, BodyError> {
    let LimitedObject(object) = parse(text)?;
    object.ok_or(BodyError::TooManyKeys)
}

fn parse<'de, T: Deserialize<'de>>(text: &'de [u8]) -> Result<T, BodyError> {
    serde_json::from_slice(text).map_err(|error| {
        if follows_trailing_comma(text, &error) {
            BodyError::TrailingComma { line: error.line() }
        } else {
            BodyError::Malformed(error)
        }
    })
}

/// Whether the error is at a closing brace after a comma, which commenting out the last key leaves behind.
fn follows_trailing_comma(text: &[u8], error: &serde_json::Error) -> bool {
    // Both numbers start at 1, and the column counts bytes.
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let line_start: usize = lines.take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();

    match text.get(..line_start + error.column()) {
        Some([before @ .., b'}']) => error.is_syntax() && before.trim_ascii_end().ends_with(b","),
        _ => false,
    }
}

/// Converts a JSON scalar to a string. Numbers and booleans keep their original text: `1.50`, `1e5`, `true`.
fn scalar(key: &str, value: &RawValue) -> Result<Option<String>, BodyError> {
    match kind(value) {
        Kind::Null => Ok(None),
        Kind::Text => parse(value.get().as_bytes()).map(Some),
        Kind::Number | Kind::Boolean => Ok(Some(value.get().to_owned())),
        other @ (Kind::Object | Kind::Array) => Err(BodyError::WrongType {
            key: key.to_owned(),
            expected: "a string, number or boolean",
            found: other.words(),
        }),
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Null,
    Boolean,
    Number,
    Text,
    Array,
    Object,
}

impl Kind {
    fn words(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Number => "a number",
            Self::Text => "a string",
            Self::Array => "an array",
            Self::Object => "an object",
        }
    }
}

/// Returns the type of a value. The value is valid JSON, so its first character determines the type.
fn kind(value: &RawValue) -> Kind {
    match value.get().as_bytes().first() {
        Some(b'{') => Kind::Object,
        Some(b'[') => Kind::Array,
        Some(b'"') => Kind::Text,
        Some(b't' | b'f') => Kind::Boolean,
        Some(b'n') | None => Kind::Null,
        Some(_) => Kind::Number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(body: &str) -> String {
        config(body.as_bytes()).unwrap_err().to_string()
    }

    fn creation_refused(body: &str) -> String {
        create_request(body.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn numbers_and_booleans_are_kept_as_written() {
        let body = r#"{"a":2,"b":true,"c":1.50,"d":1e5,"e":-0.0,"f":null,"g":"x\u00fc","h":false,"i":1E+3}"#;
        let config = config(body.as_bytes()).unwrap();
        assert_eq!(
            serde_json::to_string(&config).unwrap(),
            r#"{"a":"2","b":"true","c":"1.50","d":"1e5","e":"-0.0","f":null,"g":"xü","h":"false","i":"1E+3"}"#
        );
    }

    #[test]
    fn duplicate_json_key_keeps_the_last_value() {
        assert_eq!(
            config(br#"{"a":"1","b":"2","a":"3"}"#).unwrap().get("a"),
            Some("3")
        );
    }

    #[test]
    fn missing_or_null_body_is_rejected() {
        for body in ["", "  \n", "null", " null "] {
            assert_eq!(refused(body), "The request body is missing or null");
            assert_eq!(creation_refused(body), "The request body is missing or null");
        }
    }

    #[test]
    fn malformed_json_is_rejected_without_echoing_the_body() {
        assert_eq!(
            refused("{bad json"),
            "Malformed JSON: key must be a string at line 1 column 2"
        );
        for body in [
            "{\"a\":\"s3cret\"} x",
            "{\"a\":\"s3cret\"}{}",
            "{\"a\":s3cret}",
            "[s3cret",
            "\"s3cret",
        ] {
            let message = refused(body);
            assert!(
                message.starts_with("Malformed JSON: ") && !message.contains("s3cret"),
                "{message}"
            );
        }

        assert!(
            config(b"{\"a\":\"\xFF\"}")
                .unwrap_err()
                .to_string()
                .starts_with("Malformed JSON: ")
        );
        let deep = "[".repeat(100_000);
        assert!(
            refused(&format!("{{\"a\":{deep}")).starts_with("Malformed JSON: "),
            "no stack overflow"
        );
    }

    #[test]
    fn comments_are_skipped_outside_strings() {
        let entry = r#""url": "jdbc:mysql://db/a?b=/*c*/""#;
        for body in [
            format!("{{\n {entry} // why\n}}"),
            format!("{{{entry} /* why */}}"),
            format!("\u{feff}// why\r\n{{{entry}}}"),
            format!("{{{entry}}} // why"),
        ] {
            let config = config(&without_comments(body.into()).unwrap()).unwrap();
            assert_eq!(config.get("url"), Some("jdbc:mysql://db/a?b=/*c*/"));
        }

        let unterminated = without_comments("{\"a\": 1 /* why }".into()).unwrap();
        assert_eq!(
            config(&unterminated).unwrap_err().to_string(),
            "Malformed JSON: expected `,` or `}` at line 1 column 9"
        );
    }

    #[test]
    fn line_comment_in_a_body_that_lost_its_line_breaks_is_explained() {
        let joined = without_comments(r#"{  "a": "1", // why  "b": "2"}"#.into());
        assert!(joined.unwrap_err().to_string().contains("--data-binary"));
    }

    #[test]
    fn comma_before_a_commented_out_last_key_is_named() {
        let body = "{\"config\": {\"a\": \"1\",\n// \"b\": \"2\"\n}}";
        let error = create_request(&without_comments(body.into()).unwrap()).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("a comma comes before the `}` in line 3"),
            "{error}"
        );
    }

    #[test]
    fn non_object_body_is_rejected_with_its_json_type() {
        for (body, found) in [
            ("[]", "an array"),
            ("3", "a number"),
            ("\"x\"", "a string"),
            ("true", "a boolean"),
        ] {
            let expected = format!("Cannot deserialize value: expected a JSON object but got {found}");
            assert_eq!(refused(body), expected);
            assert_eq!(creation_refused(body), expected);
        }
    }

    #[test]
    fn nested_value_error_names_its_key() {
        assert_eq!(
            refused(r#"{"name":"x","nested":{"a":1}}"#),
            "Cannot deserialize value of key 'nested': expected a string, number or boolean but got an object"
        );
        assert_eq!(
            creation_refused(r#"{"name":["x"],"config":{}}"#),
            "Cannot deserialize value of key 'name': expected a string, number or boolean but got an array"
        );
        assert_eq!(
            creation_refused(r#"{"name":"x","config":[]}"#),
            "Cannot deserialize value of key 'config': expected a JSON object but got an array"
        );
    }

    #[test]
    fn create_request_requires_config_and_rejects_unknown_fields() {
        for body in [r#"{"name":"x"}"#, r#"{"name":"x","config":null}"#] {
            assert_eq!(creation_refused(body), "The 'config' member is missing or null");
        }
        assert_eq!(
            creation_refused(r#"{"name":"x","config":{},"extra":1}"#),
            r#"Unrecognized field "extra" (3 known properties: "config", "name", "initial_state")"#
        );
    }

    #[test]
    fn initial_state_is_case_insensitive() {
        let state = |word: &str| {
            create_request(format!(r#"{{"config":{{}},"initial_state":{word}}}"#).as_bytes())
                .map(|request| request.initial_state)
                .map_err(|error| error.to_string())
        };
        assert_eq!(state("\"stopped\""), Ok(TargetState::Stopped));
        assert_eq!(state("\"Paused\""), Ok(TargetState::Paused));
        assert_eq!(state("null"), Ok(TargetState::Running));
        let expected = "Invalid initial_state 'stoped': must be one of RUNNING, PAUSED, STOPPED";
        assert_eq!(state("\"stoped\"").unwrap_err(), expected);
        assert!(state("\"\"").is_err());
    }

    #[test]
    fn connector_name_is_trimmed_and_defaults_to_empty() {
        let name = |body: &str| create_request(body.as_bytes()).unwrap().name;
        assert_eq!(name(r#"{"name":" \t lead ","config":{}}"#), "lead");
        assert_eq!(name(r#"{"name":7,"config":{}}"#), "7");
        assert_eq!(name(r#"{"config":{}}"#), "");
        assert_eq!(name(r#"{"name":null,"config":{}}"#), "");
        assert_eq!(
            name("{\"name\":\"\u{a0}x\",\"config\":{}}"),
            "\u{a0}x",
            "only what Java trims"
        );
    }
}
