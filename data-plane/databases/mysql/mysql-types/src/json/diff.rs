//! Applies the partial JSON updates that MySQL logs under `binlog_row_value_options=PARTIAL_JSON`.

use std::borrow::Cow;

use super::{Encoded, MAX_DEPTH, Writer};
use crate::Parsed;
use crate::number::little_endian;

const REPLACE: u8 = 0;
const INSERT: u8 = 1;
const REMOVE: u8 = 2;

/// An element of an array, or a member of an object with its key.
type Entry<'a> = (Option<Cow<'a, [u8]>>, Node<'a>);

/// A value in a document. Only the objects and arrays on the path of a change are decoded.
pub(super) enum Node<'a> {
    Encoded(Encoded<'a>),
    Decoded {
        is_object: bool,
        entries: Vec<Entry<'a>>,
    },
}

/// One step of a path.
enum Leg<'a> {
    Key(Cow<'a, [u8]>),
    Index(usize),
    /// The index `last - N`.
    FromEnd(usize),
}

impl<'a> Node<'a> {
    pub(super) fn write(&self, writer: &mut Writer, depth: usize) -> Parsed<()> {
        match self {
            Self::Encoded(value) => writer.value(*value, depth),
            Self::Decoded { is_object, entries } => {
                writer.open(*is_object);
                for (index, (key, node)) in entries.iter().enumerate() {
                    writer.start_entry(index, key.as_deref())?;
                    node.write(writer, depth + 1)?;
                }
                writer.close(*is_object);
                Ok(())
            }
        }
    }

    /// Applies a list of changes. Each change has an operation, a path and, unless it is a removal, a document.
    pub(super) fn apply(&mut self, mut changes: &'a [u8]) -> Option<()> {
        while let Some(&operation) = changes.split_off_first() {
            let path = parse_path(with_length(&mut changes)?)?;
            let value = match operation {
                REPLACE | INSERT => Some(Self::Encoded(Encoded::from_document(with_length(&mut changes)?))),
                REMOVE => None,
                _ => return None,
            };
            self.change(operation, path, value)?;
        }
        Some(())
    }

    fn change(&mut self, operation: u8, mut path: Vec<Leg<'a>>, value: Option<Self>) -> Option<()> {
        let last = if operation == REPLACE {
            None
        } else {
            Some(path.pop()?)
        };
        let target = path.iter().try_fold(self, Self::child)?;
        let Some(last) = last else {
            *target = value?;
            return Some(());
        };

        let (entries, position) = target.find(&last)?;
        let key = match last {
            Leg::Key(key) => Some(key),
            Leg::Index(_) | Leg::FromEnd(_) => None,
        };
        match (value, position) {
            (None, Ok(index)) => drop(entries.remove(index)),
            (None, Err(_)) => return None,
            (Some(value), Ok(index)) if key.is_some() => entries[index].1 = value,
            (Some(value), Ok(index) | Err(index)) => entries.insert(index, (key, value)),
        }
        Some(())
    }

    fn child<'n>(&'n mut self, leg: &Leg<'_>) -> Option<&'n mut Self> {
        // In a path, a value that is not an array is treated as an array with that value as its only element.
        if matches!(leg, Leg::Index(0) | Leg::FromEnd(0)) && !self.is_array() {
            return Some(self);
        }
        let (entries, position) = self.find(leg)?;
        Some(&mut entries.get_mut(position.ok()?)?.1)
    }

    fn is_array(&self) -> bool {
        match self {
            Self::Encoded(value) => matches!(value.tag, super::SMALL_ARRAY | super::LARGE_ARRAY),
            Self::Decoded { is_object, .. } => !is_object,
        }
    }

    /// Returns the entries, and the index of the one that `leg` names, or else the index at which it would be inserted.
    fn find(&mut self, leg: &Leg<'_>) -> Option<(&mut Vec<Entry<'a>>, Result<usize, usize>)> {
        if let Self::Encoded(value) = *self {
            let container = value.container().ok()??;
            let entry = |index| {
                Ok((
                    container.key(index)?.map(Cow::Borrowed),
                    Self::Encoded(container.value(index)?),
                ))
            };
            let entries = (0..container.count).map(entry).collect::<Parsed<_>>().ok()?;
            *self = Self::Decoded {
                is_object: container.is_object,
                entries,
            };
        }

        let Self::Decoded { is_object, entries } = self else {
            return None;
        };
        let count = entries.len();
        let position = match (leg, *is_object) {
            // The server orders keys by their length first.
            (Leg::Key(wanted), true) => entries.binary_search_by(|(key, _)| {
                let key = key.as_deref().unwrap_or_default();
                (key.len(), key).cmp(&(wanted.len(), wanted))
            }),
            (&Leg::Index(index), false) if index < count => Ok(index),
            (Leg::Index(_), false) => Err(count),
            (&Leg::FromEnd(distance), false) if distance < count => Ok(count - 1 - distance),
            (Leg::FromEnd(_), false) => Err(0),
            _ => return None,
        };
        Some((entries, position))
    }
}

/// Reads length-prefixed bytes. The prefix is a length-encoded integer of the client protocol.
fn with_length<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match *data.split_off_first()? {
        0xfc => little_endian(data.split_off(..2)?).ok()?,
        0xfd => little_endian(data.split_off(..3)?).ok()?,
        0xfe => little_endian(data.split_off(..8)?).ok()?,
        length => length.into(),
    };
    data.split_off(..usize::try_from(length).ok()?)
}

/// Parses a path without wildcards, such as `$.a."b c"[0][last-1]`.
fn parse_path(path: &[u8]) -> Option<Vec<Leg<'_>>> {
    let mut rest = str::from_utf8(path).ok()?.strip_prefix('$')?;
    let mut legs = Vec::new();
    while !rest.is_empty() && legs.len() < MAX_DEPTH {
        let leg;
        (leg, rest) = match rest.strip_prefix('.') {
            Some(quoted) if quoted.starts_with('"') => {
                let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
                let key = strings.next()?.ok()?;
                (
                    Leg::Key(key.into_bytes().into()),
                    quoted.get(strings.byte_offset()..)?,
                )
            }
            Some(plain) => {
                let (key, after) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
                (Leg::Key(key.as_bytes().into()), after)
            }
            None => {
                let (index, after) = rest.strip_prefix('[')?.split_once(']')?;
                let leg = match index.strip_prefix("last") {
                    Some("") => Leg::FromEnd(0),
                    Some(distance) => Leg::FromEnd(distance.strip_prefix('-')?.parse().ok()?),
                    None => Leg::Index(index.parse().ok()?),
                };
                (leg, after)
            }
        };
        legs.push(leg);
    }
    rest.is_empty().then_some(legs)
}
