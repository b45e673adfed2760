//! The names of a sink's aliases, indexes and fields, and the [`Dialect`] that gives them to definitions.

use sha2::{Digest, Sha256};
use towpath_copy::messages::{Name, Problem, Table, TypeKind};
use towpath_copy::translation::{Dialect, Limits};

use super::documents::{DIGESTS, kind_of};
use crate::events::layout::RESERVED_NAMES;
use crate::events::names::valid_index_name;

/// Leaves room for suffixes within the 255 bytes of a name.
const MAX_STEM_BYTES: usize = 220;

#[derive(Debug)]
pub(super) struct Names {
    prefix: String,
    pub(super) connector: String,
    /// The index that has the sink's state.
    pub(super) state: String,
    /// Ends the names of the sink's other indexes.
    tag: String,
}

impl Names {
    pub(super) fn new(prefix: &str, connector: &str) -> Self {
        let mut prefix = valid_index_name(&format!("{prefix}x"));
        prefix.pop();
        let state = stem(&valid_index_name(&format!("{prefix}towpath-{connector}"))).to_owned();
        let tag = format!("{:.8x}", Sha256::digest(&state));
        Self {
            prefix,
            connector: connector.to_owned(),
            state,
            tag,
        }
    }

    /// The name starts with the alias, so that index templates match it. Its checksum tells it from a renamed copy.
    pub(super) fn index(&self, alias: &str, serial: i64) -> String {
        let name = format!("{}-{serial:x}", stem(alias));
        format!("{name}-{:.6x}{}", Sha256::digest(&name), self.tag)
    }

    /// Returns `None` unless this sink has named the index.
    pub(super) fn serial(&self, index: &str) -> Option<i64> {
        let (alias, serial) = index.rsplit_once('-')?.0.rsplit_once('-')?;
        i64::from_str_radix(serial, 16)
            .ok()
            .filter(|serial| self.index(alias, *serial) == index)
    }

    /// Matches the indexes of the sink's tables.
    pub(super) fn own_pattern(&self) -> String {
        self.prefix_pattern() + &self.tag
    }

    pub(super) fn prefix_pattern(&self) -> String {
        format!("{}*", self.prefix)
    }
}

impl Dialect for Names {
    fn is_native(&self, _engine: &str) -> bool {
        false
    }

    fn limits(&self) -> Limits {
        Limits::NONE
    }

    fn holds_special_values(&self) -> bool {
        true
    }

    fn holds_arrays(&self) -> bool {
        true
    }

    fn default_rules(&self) -> &'static str {
        "tinyint(1)=boolean"
    }

    fn table_name(&self, schema: Option<&str>, name: &str) -> Result<Name, String> {
        let schema = schema.map(|schema| format!("{schema}.")).unwrap_or_default();
        Ok(Name::new(
            "",
            valid_index_name(&format!("{}{schema}{name}", self.prefix)),
        ))
    }

    fn column_identity(&self, name: &str) -> Result<String, String> {
        if name.chars().all(|c| c.is_whitespace() || c.is_control()) {
            return Err("is blank".to_owned());
        }
        Ok(field_name(name))
    }

    fn adapt(&self, table: &mut Table, _engine: &str) -> Result<Vec<String>, Problem> {
        table.indexes.clear();
        let mut notes = Vec::new();
        for column in &mut table.columns {
            let data_type = column.r#type.get_or_insert_default();
            // A text field would reject the objects in such an array.
            data_type.is_array &= data_type.kind() != TypeKind::Json;
            let mapping = kind_of(data_type.kind()).mapping();
            data_type.name = mapping["type"].as_str().map(|name| Name::new("", name));
            data_type.modifiers.clear();
            let (name, field) = (&column.name, field_name(&column.name));
            if field != *name {
                notes.push(format!(
                    "column \"{name}\" is the field \"{field}\", because its name is reserved or has a dot"
                ));
            }
        }
        Ok(notes)
    }
}

pub(super) fn alias_of(table: &Table) -> &str {
    table.name.as_ref().map_or("", |name| &name.name)
}

/// The search engines would read a name with dots as a path through objects.
pub(super) fn field_name(column: &str) -> String {
    let name = column.replace('.', "_");
    if name == DIGESTS || RESERVED_NAMES.contains(&name.as_str()) {
        return name + "_";
    }
    name
}

pub(super) fn stem(name: &str) -> &str {
    name.split_at(name.floor_char_boundary(MAX_STEM_BYTES)).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_names_are_recognized_only_unchanged_and_by_their_sink() {
        let names = Names::new("_Shop-", "a");
        let alias = names.table_name(Some("S"), &"É".repeat(200)).unwrap().name;
        let index = names.index(&alias, i64::MAX);
        assert!(index.starts_with("shop-s.éé") && index.len() <= 255, "{index}");
        assert_eq!(names.serial(&index), Some(i64::MAX));
        assert_eq!(Names::new("shop-", "b").serial(&index), None);
        assert_eq!(
            names.serial(&format!("shop-restored-{}", names.index("shop-t", 1))),
            None
        );
    }
}
