//! Source partitions and source offsets, which are small ordered maps of primitive values. Up to two entries are stored
//! inline, so a source can attach an offset to every record without allocating.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// A value in a source partition or source offset.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum OffsetValue {
    /// JSON null.
    Null,
    /// JSON boolean.
    Boolean(bool),
    /// JSON integer. Kafka Connect reads every integer back as 64 bits.
    Long(i64),
    /// JSON number with a fraction or exponent.
    Double(f64),
    /// JSON string.
    String(Arc<str>),
}

/// A source partition or a source offset, for example `{"filename":"in.txt"}` or `{"position":30}`.
///
/// Equality ignores the order of the keys.
#[derive(Clone, Debug, Default)]
pub struct OffsetMap {
    entries: Entries,
}

#[derive(Clone)]
enum Entries {
    Owned(SmallVec<(Key, OffsetValue), 2>),
    /// Entries that are shared between clones and copied on write.
    Shared(Arc<[(Key, OffsetValue)]>),
}

impl Default for Entries {
    #[inline]
    fn default() -> Self {
        Self::Owned(SmallVec::new())
    }
}

impl Deref for Entries {
    type Target = [(Key, OffsetValue)];

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Self::Owned(entries) => entries,
            Self::Shared(entries) => entries,
        }
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

#[derive(Clone)]
enum Key {
    Shared(Arc<str>),
    Static(&'static str),
}

impl Key {
    #[inline]
    fn as_str(&self) -> &str {
        match self {
            Self::Shared(key) => key,
            Self::Static(key) => key,
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl OffsetMap {
    /// An empty map.
    #[inline]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a map with one entry, without allocating.
    pub fn single(key: Arc<str>, value: OffsetValue) -> Self {
        let mut entries = SmallVec::new();
        entries.push((Key::Shared(key), value));
        Self {
            entries: Entries::Owned(entries),
        }
    }

    /// Creates a map from constant keys, which must be distinct, and omits those without a value. This is faster than
    /// inserting them one by one.
    #[inline]
    pub fn of_distinct<const N: usize>(all: [(&'static str, Option<OffsetValue>); N]) -> Self {
        let mut entries: Vec<(Key, OffsetValue)> = Vec::with_capacity(N);
        for (key, value) in all {
            debug_assert!(
                entries.iter().all(|(other, _)| other.as_str() != key),
                "{key} is repeated"
            );
            entries.extend(value.map(|value| (Key::Static(key), value)));
        }
        Self {
            entries: Entries::Owned(entries.into()),
        }
    }

    /// Returns an equal map that can be cloned without allocating. Use it for an offset that many records share.
    pub fn to_shared(&self) -> Self {
        Self {
            entries: Entries::Shared(Arc::from(&*self.entries)),
        }
    }

    /// Adds or replaces an entry and returns the map, for chaining.
    pub fn with(mut self, key: impl Into<Arc<str>>, value: impl Into<OffsetValue>) -> Self {
        self.insert(key, value);
        self
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: impl Into<Arc<str>>, value: impl Into<OffsetValue>) {
        self.set(Key::Shared(key.into()), value.into());
    }

    /// Like [`OffsetMap::insert`], but cheaper for a constant key, which needs no allocation or reference count.
    #[inline]
    pub fn insert_static(&mut self, key: &'static str, value: impl Into<OffsetValue>) {
        self.set(Key::Static(key), value.into());
    }

    #[inline]
    fn set(&mut self, key: Key, value: OffsetValue) {
        if let Entries::Shared(shared) = &self.entries {
            self.entries = Entries::Owned(SmallVec::from(&**shared));
        }
        if let Entries::Owned(entries) = &mut self.entries {
            match entries.iter_mut().find(|(k, _)| k.as_str() == key.as_str()) {
                Some((_, old)) => *old = value,
                None => entries.push((key, value)),
            }
        }
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&OffsetValue> {
        self.entries
            .iter()
            .find(|(k, _)| k.as_str() == key)
            .map(|(_, value)| value)
    }

    /// Returns the value for a key if it is an integer.
    pub fn get_long(&self, key: &str) -> Option<i64> {
        match self.get(key) {
            Some(OffsetValue::Long(n)) => Some(*n),
            _ => None,
        }
    }

    /// The entries in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &OffsetValue)> {
        self.entries.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// Whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl PartialEq for OffsetMap {
    fn eq(&self, other: &Self) -> bool {
        self.entries.len() == other.entries.len() && self.iter().all(|(k, v)| other.get(k) == Some(v))
    }
}

impl From<i64> for OffsetValue {
    fn from(value: i64) -> Self {
        Self::Long(value)
    }
}

impl From<&str> for OffsetValue {
    fn from(value: &str) -> Self {
        Self::String(value.into())
    }
}

impl<'de> Deserialize<'de> for OffsetValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde_json::Value;
        // Deserialize via `serde_json::Value`, which handles arbitrary-precision numbers.
        Ok(match Value::deserialize(deserializer)? {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Boolean(value),
            Value::String(text) => Self::String(text.into()),
            Value::Number(number) => match number.as_i64() {
                Some(number) => Self::Long(number),
                None => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::Array(_) | Value::Object(_) => {
                return Err(D::Error::custom("a source offset holds primitive values only"));
            }
        })
    }
}

impl Serialize for OffsetMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.entries.len()))?;
        for (key, value) in self.iter() {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for OffsetMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members;
        impl<'de> Visitor<'de> for Members {
            type Value = OffsetMap;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of primitive values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<OffsetMap, A::Error> {
                let mut map = OffsetMap::new();
                while let Some((key, value)) = access.next_entry::<Arc<str>, OffsetValue>()? {
                    map.insert(key, value);
                }
                Ok(map)
            }
        }
        deserializer.deserialize_map(Members)
    }
}

#[cfg(test)]
mod tests;
