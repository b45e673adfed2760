//! Finds repeated keys that may hide a connector. JSON and properties parsers keep a key's last value, so two connectors
//! that were pasted into one object or file are read as one.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::CLASS;

/// The keys that identify or contain a connector. Others may repeat, as `_comment` often does in JSON.
const KEYS: [&str; 7] = ["name", "config", CLASS, "kind", "metadata", "spec", "items"];

pub(super) fn among<'a>(keys: impl Iterator<Item = &'a String>) -> Option<&'static str> {
    let mut seen = HashSet::new();
    keys.filter_map(|key| KEYS.into_iter().find(|known| *known == key.as_str()))
        .find(|key| !seen.insert(*key))
}

/// Returns the first repeated key in any object of a valid JSON text.
pub(super) fn in_json(text: &str) -> Option<&'static str> {
    let values = serde_json::Deserializer::from_str(text).into_iter::<Repeated>();
    values.map_while(Result::ok).find_map(|repeated| repeated.0)
}

/// The first repeated key in a JSON value. It is also its own visitor.
struct Repeated(Option<&'static str>);

impl<'de> Deserialize<'de> for Repeated {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        value.deserialize_any(Self(None))
    }
}

impl<'de> Visitor<'de> for Repeated {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut keys = Vec::new();
        let mut nested = None;
        while let Some((key, Self(found))) = members.next_entry::<String, Self>()? {
            keys.push(key);
            nested = nested.or(found);
        }
        Ok(Self(among(keys.iter()).or(nested)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        let mut nested = None;
        while let Some(Self(found)) = items.next_element::<Self>()? {
            nested = nested.or(found);
        }
        Ok(Self(nested))
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
}
