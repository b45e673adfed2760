//! Parses YAML into JSON values whose scalars are strings, so that values such as `1.50` and `010` stay as written.

use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use yaml_serde::Value as Yaml;

const MERGE_KEY: &str = "<<";

/// Returns the documents that are not empty. Each is parsed twice, because the parser returns a scalar's original text
/// only to a caller that already knows that a scalar comes next.
pub(super) fn parse(text: &str) -> Result<Vec<Value>, yaml_serde::Error> {
    let documents = || yaml_serde::Deserializer::from_str(text);
    let mut values = Vec::new();
    for (first, second) in documents().zip(documents()) {
        let shape = Yaml::deserialize(first)?;
        if !matches!(shape, Yaml::Null) {
            values.push(Verbatim(&shape).deserialize(second)?);
        }
    }
    Ok(values)
}

/// Reads a node whose structure is known from the first pass.
#[derive(Clone, Copy)]
struct Verbatim<'a>(&'a Yaml);

impl<'de> DeserializeSeed<'de> for Verbatim<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, node: D) -> Result<Value, D::Error> {
        match self.0 {
            Yaml::Null => IgnoredAny::deserialize(node).map(|_| Value::Null),
            Yaml::Bool(_) | Yaml::Number(_) | Yaml::String(_) => String::deserialize(node).map(Value::String),
            Yaml::Sequence(_) => node.deserialize_seq(self),
            Yaml::Mapping(_) => node.deserialize_map(self),
            Yaml::Tagged(tagged) => Verbatim(&tagged.value).deserialize(node),
        }
    }
}

impl<'de> Visitor<'de> for Verbatim<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a mapping")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut nodes: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        for shape in self.0.as_sequence().into_iter().flatten() {
            items.extend(nodes.next_element_seed(Verbatim(shape))?);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut nodes: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        for (_, shape) in self.0.as_mapping().into_iter().flatten() {
            let Some(key) = nodes.next_key::<String>()? else {
                break;
            };
            let value = nodes.next_value_seed(Verbatim(shape))?;
            if key == MERGE_KEY {
                merge(value, &mut members)?;
            } else {
                members.insert(key, value);
            }
        }
        Ok(members.into())
    }
}

/// Adds the entries of a merge key. A mapping's own keys take precedence, and then earlier merged mappings.
fn merge<E: Error>(merged: Value, members: &mut Map<String, Value>) -> Result<(), E> {
    match merged {
        Value::Object(entries) => {
            for (key, value) in entries {
                members.entry(key).or_insert(value);
            }
            Ok(())
        }
        Value::Array(mappings) => mappings.into_iter().try_for_each(|one| merge(one, members)),
        _ => Err(E::custom("`<<` needs a mapping or a list of mappings")),
    }
}
