//! Finds out which numbers a transform's JSON library rounds.
//!
//! Many libraries read a number as a double: JavaScript's always, and Python's if it has a fraction. Such a plugin
//! returns other digits for a long number that it never touched. From an exact plugin, the same digits are an edit. So
//! each record carries probe numbers, which a transform returns with the rest of the record.

use serde_json::Value as Json;

use crate::records::number;

/// The member of a record that holds the probes.
pub(super) const MEMBER: &str = "precision";

/// A 64-bit integer, a larger integer and a fraction, because libraries parse these differently. No double equals one.
const PROBES: [&str; 3] = [
    "9007199254740993",
    "18446744073709551617",
    "0.10000000000000000001",
];

/// What a plugin does with the long numbers of one notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handling {
    Exact,
    Rounded,
    Unknown,
}

/// The handling of each of the [`PROBES`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Precision([Handling; 3]);

impl Precision {
    pub(super) fn probes() -> Json {
        let probes = PROBES.iter().filter_map(|probe| probe.parse().ok());
        Json::Array(probes.map(Json::Number).collect())
    }

    /// Reads the probes as the transform has returned them, if it has.
    pub(super) fn from_echo(echo: Option<&Json>) -> Self {
        Self(std::array::from_fn(|index| {
            let returned = echo.and_then(|echo| echo.get(index)?.as_number());
            match returned.map(serde_json::Number::as_str) {
                Some(returned) if number::is_equal(PROBES[index], returned) => Handling::Exact,
                Some(returned) if number::is_rounding(PROBES[index], returned) => Handling::Rounded,
                _ => Handling::Unknown,
            }
        }))
    }

    /// Returns the handling of the numbers that are written like this one.
    pub(super) fn handling(self, text: &str) -> Handling {
        let [integers, large_integers, fractions] = self.0;
        if text.parse::<i64>().is_ok() {
            integers
        } else if number::is_integer(text) {
            large_integers
        } else {
            fractions
        }
    }

    /// Whether `returned` is `sent`, apart from the rounding that the plugin is known to do.
    pub(super) fn is_unchanged(self, sent: &Json, returned: &Json) -> bool {
        match (sent, returned) {
            (Json::Number(sent), Json::Number(returned)) => {
                let sent = sent.as_str();
                let returned = returned.as_str();
                number::is_equal(sent, returned)
                    || (self.handling(sent) == Handling::Rounded && number::is_rounding(sent, returned))
            }
            (Json::Array(sent), Json::Array(returned)) => {
                sent.len() == returned.len()
                    && sent.iter().zip(returned).all(|(a, b)| self.is_unchanged(a, b))
            }
            (Json::Object(sent), Json::Object(returned)) => {
                let is_kept =
                    |(name, a): (&String, &Json)| returned.get(name).is_some_and(|b| self.is_unchanged(a, b));
                sent.len() == returned.len() && sent.iter().all(is_kept)
            }
            _ => sent == returned,
        }
    }
}
