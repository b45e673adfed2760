//! Matches the fields of a struct to the fields of a registered Avro record.

use std::collections::HashMap;

use towpath_connect::{ConnectorError, Field, Result};

use crate::names;
use crate::schema;
use crate::settings::Settings;

/// Returns the struct field to write for each registered field, or `None` where the default is written. Fields are
/// matched by name, then by alias, then by either ignoring case.
///
/// # Errors
/// `Data` if a struct field would be dropped while a registered field gets its default. The two are probably the same
/// field under different names.
pub(super) fn sources<'f>(
    own: &'f [Field],
    registered: &[schema::Field],
    settings: &Settings,
) -> Result<Vec<Option<&'f Field>>> {
    let mut sources = vec![None; registered.len()];
    let mut unplaced: Vec<&Field> = own.iter().collect();
    for (with_aliases, ignores_case) in [(false, false), (true, false), (true, true)] {
        let key = |name: &str| {
            if ignores_case {
                name.to_lowercase()
            } else {
                name.to_owned()
            }
        };
        let mut places = HashMap::new();
        for (place, field) in registered
            .iter()
            .enumerate()
            .filter(|(place, _)| sources[*place].is_none())
        {
            let aliases = field.aliases.iter().map(String::as_str).filter(|_| with_aliases);
            for name in std::iter::once(&*field.name).chain(aliases) {
                places.entry(key(name)).or_insert(place);
            }
        }

        unplaced.retain(|field| {
            match places.get(&key(&names::of_field(&field.name, settings.scrub_names))) {
                Some(&place) if sources[place].is_none() => sources[place] = Some(*field),
                _ => return true,
            }
            false
        });
    }

    match (unplaced.first(), sources.iter().position(Option::is_none)) {
        (Some(dropped), Some(place)) => Err(ConnectorError::data(format!(
            "the registered schema has no field for `{}`, and the records have none for its field `{}`; add an alias to \
             the schema, or rename or exclude `{0}` with the ReplaceField transform",
            dropped.name, registered[place].name
        ))),
        _ => Ok(sources),
    }
}
