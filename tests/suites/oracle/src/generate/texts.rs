//! Edge-case strings and bytes on which parsers and formats tend to disagree.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value as Json, json};

use super::pick;

pub(super) const HEADER_NAMES: [&str; 5] = ["h1", "h2", "h3", "trace", "größe"];

/// Values for strings.
pub(super) const TEXTS: [&str; 24] = [
    "",
    " ",
    "x",
    "abc",
    "Müller",
    "a\"b\\c",
    "line\nbreak\ttab",
    "😀 emoji",
    "true",
    "FALSE",
    "null",
    "12",
    "-7",
    "+12",
    " 12 ",
    "300",
    "1.5",
    "1e3",
    "2019-08-23",
    "2019-08-23T14:34:54.346Z",
    "a,b",
    "\u{1}\u{7f}",
    "</script>&",
    "{}",
];

/// Header values, for the converter that infers their types.
pub(super) const HEADER_TEXTS: [&str; 56] = [
    "",
    "   ",
    "null",
    "true",
    " true ",
    "TRUE",
    "127",
    "128",
    "32768",
    "2147483648",
    "-128",
    "-129",
    "+1",
    "1.0",
    "007",
    "1e3",
    "9223372036854775808",
    "1.5",
    "0.1",
    "12.50",
    "0.123456789",
    "3.5e38",
    "NaN",
    "1L",
    ".5",
    "-",
    "--1",
    "1 2",
    "1,000",
    "2019-08-23",
    "2019-13-45",
    "2019-08-23T14:34:54.346Z",
    "14:34:54.346Z",
    "2019-8-23",
    "\"abc\"",
    "[]",
    "[1, 2, 300]",
    "[1,2.5]",
    "[1,\"a\"]",
    "[1,null]",
    "[null]",
    "[1,]",
    "[,]",
    "[1",
    "[[1],[2]]",
    "[\"2019-08-23\"]",
    "[1] x",
    "{}",
    "{\"a\":1,\"b\":2000}",
    "{\"a\":1,\"b\":\"x\"}",
    "{1:2}",
    "{\"a\":null}",
    "{a:1}",
    "a:b",
    "größe",
    "\\",
];

/// Generates bytes for the primitive converters: a string, or a number of any size.
pub(super) fn bytes(rng: &mut StdRng, value: &Json) -> Json {
    match value {
        Json::Null => Json::Null,
        Json::String(text) if rng.random_bool(0.5) => text.as_str().into(),
        _ => {
            let length = pick(rng, &[0, 1, 1, 2, 2, 3, 4, 4, 8, 8, 9]);
            let bytes: Vec<u8> = (0..length)
                .map(|_| pick(rng, &[0, 1, 64, 127, 128, 255]))
                .collect();
            json!({ "$bytes": BASE64.encode(bytes) })
        }
    }
}
