//! Decodes Avro's binary encoding to JSON, so that times can be masked and a difference can be named by its field.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value as Json};

/// Returns `None` unless the bytes are exactly one datum of the schema.
pub(super) fn decode(schema: &Json, bytes: &[u8]) -> Option<Json> {
    let mut reader = Reader {
        bytes,
        named: HashMap::new(),
    };
    reader.define(schema, "");
    let datum = reader.datum(schema, "")?;
    reader.bytes.is_empty().then_some(datum)
}

struct Reader<'a> {
    bytes: &'a [u8],
    /// Records and enums by their full name, each with its namespace.
    named: HashMap<String, (&'a Json, &'a str)>,
}

impl<'a> Reader<'a> {
    fn define(&mut self, schema: &'a Json, namespace: &'a str) {
        let namespace = schema["namespace"].as_str().unwrap_or(namespace);
        if let Some(name) = schema["name"].as_str() {
            self.named
                .insert(format!("{namespace}.{name}"), (schema, namespace));
        }
        let fields = schema["fields"].as_array().into_iter().flatten();
        let nested = ["items", "values"].into_iter().filter_map(|key| schema.get(key));
        let branches = schema.as_array().into_iter().flatten();
        for child in fields.map(|field| &field["type"]).chain(nested).chain(branches) {
            self.define(child, namespace);
        }
    }

    fn datum(&mut self, schema: &'a Json, namespace: &'a str) -> Option<Json> {
        if let Some(branches) = schema.as_array() {
            let branch = branches.get(self.length()?)?;
            return self.datum(branch, namespace);
        }

        let namespace = schema["namespace"].as_str().unwrap_or(namespace);
        Some(match schema.as_str().or(schema["type"].as_str())? {
            "null" => Json::Null,
            "boolean" => (self.take(1)? != [0]).into(),
            "int" | "long" => self.long()?.into(),
            // Decode floats as text, because JSON has no NaN.
            "float" => format!("{:?}", f32::from_le_bytes(self.take(4)?.try_into().ok()?)).into(),
            "double" => format!("{:?}", f64::from_le_bytes(self.take(8)?.try_into().ok()?)).into(),
            "string" => self.string()?.into(),
            "bytes" => BASE64.encode(self.sized()?).into(),
            "enum" => schema["symbols"].get(self.length()?)?.clone(),
            "array" => self.blocks(|reader| reader.datum(&schema["items"], namespace))?,
            "map" => {
                let entry =
                    |reader: &mut Self| Some((reader.string()?, reader.datum(&schema["values"], namespace)?));
                let mut map = self.blocks(entry)?;
                // Sort the keys, because Java's converter writes the entries in hash order.
                map.as_object_mut()?.sort_keys();
                map
            }
            "record" => {
                let mut record = Map::new();
                for field in schema["fields"].as_array()? {
                    record.insert(
                        field["name"].as_str()?.into(),
                        self.datum(&field["type"], namespace)?,
                    );
                }
                record.into()
            }
            name => {
                let local = format!("{namespace}.{name}");
                let (schema, namespace) = *self.named.get(name).or(self.named.get(&local))?;
                self.datum(schema, namespace)?
            }
        })
    }

    fn blocks<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Json>
    where
        Json: FromIterator<T>,
    {
        let mut items = Vec::new();
        while let count @ 1.. = self.length()? {
            for _ in 0..count {
                items.push(item(self)?);
            }
        }
        Some(items.into_iter().collect())
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.bytes.split_off(..count)
    }

    fn long(&mut self) -> Option<i64> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        None
    }

    fn length(&mut self) -> Option<usize> {
        self.long()?.try_into().ok()
    }

    fn sized(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    fn string(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.sized()?).ok()
    }
}
