//! Names a sink's aliases, indexes and fields. Its [`Dialect`] adapts the source's table definitions to those names.

use sha2::{Digest, Sha256};
use towpath_copy::messages::{Name, Problem, Table, TypeKind};
use towpath_copy::translation::{Dialect, EmbedRules, Limits, TableList};
use towpath_search_client::names::{RESERVED_NAMES, valid_index_name};

use crate::documents::{DIGESTS, UNSIGNED_LONG, kind_of};

/// The maximum length of a name before its suffixes. Longer names are truncated, to stay within the limit of 255 bytes
/// for an index name.
const MAX_STEM_BYTES: usize = 220;

#[derive(Debug)]
pub(crate) struct Names {
    prefix: String,
    pub(crate) connector: String,
    /// The name of the index that stores the sink's state.
    pub(crate) state: String,
    /// A hash that identifies the sink. It is the suffix of every table's index name.
    tag: String,
    pub(crate) embed_rules: EmbedRules,
    /// `None` without `copy.embed.only`.
    pub(crate) searchable: Option<TableList>,
}

impl Names {
    pub(crate) fn new(prefix: &str, connector: &str) -> Self {
        let mut prefix = valid_index_name(&format!("{prefix}x"));
        prefix.pop();
        let state = stem(&valid_index_name(&format!("{prefix}towpath-{connector}"))).to_owned();
        let tag = hex::encode(&Sha256::digest(&state)[..4]);
        Self {
            prefix,
            connector: connector.to_owned(),
            state,
            tag,
            embed_rules: EmbedRules::default(),
            searchable: None,
        }
    }

    /// Returns a name for a table's index. It starts with the alias, so that index templates match it. It includes a
    /// checksum, so that a user's clone under a similar name is not mistaken for the sink's index.
    pub(crate) fn index(&self, alias: &str, serial: i64) -> String {
        self.index_name('-', alias, serial)
    }

    /// Like [`Self::index`], but avoids Elasticsearch's built-in data stream templates, such as `logs-*-*`.
    pub(crate) fn alternative_index(&self, alias: &str, serial: i64) -> String {
        self.index_name('_', alias, serial)
    }

    fn index_name(&self, separator: char, alias: &str, serial: i64) -> String {
        let name = format!("{}{separator}{serial:x}", stem(alias));
        let hash = hex::encode(&Sha256::digest(&name)[..3]);
        format!("{name}{separator}{hash}{}", self.tag)
    }

    /// Parses the serial number in an index name. Returns `None` if this sink did not generate the name.
    pub(crate) fn serial(&self, index: &str) -> Option<i64> {
        let separator = index.chars().rfind(|c| matches!(c, '-' | '_'))?;
        let (alias, serial) = index.rsplit_once(separator)?.0.rsplit_once(separator)?;
        i64::from_str_radix(serial, 16)
            .ok()
            .filter(|serial| self.index_name(separator, alias, *serial) == index)
    }

    /// Returns a wildcard pattern that matches the indexes of the sink's tables.
    pub(crate) fn own_pattern(&self) -> String {
        self.prefix_pattern() + &self.tag
    }

    /// Returns an index name that is never created. Validation uses it to test permissions and templates.
    pub(crate) fn probe_index(&self) -> String {
        self.index(&format!("{}towpath", self.prefix), 0)
    }

    pub(crate) fn prefix_pattern(&self) -> String {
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

    fn embed_rules(&self) -> Option<&EmbedRules> {
        Some(&self.embed_rules)
    }

    fn searchable_tables(&self) -> Option<&TableList> {
        self.searchable.as_ref()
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

    fn adapt(&self, table: &mut Table, engine: &str) -> Result<Vec<String>, Problem> {
        table.indexes.clear();
        let mut notes = Vec::new();
        for column in &mut table.columns {
            let data_type = column.r#type.get_or_insert_default();
            // Store an array of JSON values as one value, because a text field would reject the objects in it.
            data_type.is_array &= data_type.kind() != TypeKind::Json;
            let mapping = kind_of(data_type.kind()).mapping();
            data_type.name = mapping["type"].as_str().map(|name| Name::new("", name));

            // MySQL's only decimals without a precision are `BIGINT UNSIGNED` and `BIT(64)`.
            if matches!(engine, "mysql" | "mariadb")
                && data_type.kind() == TypeKind::Decimal
                && data_type.modifiers.is_empty()
            {
                data_type.name = Some(Name::new("", UNSIGNED_LONG));
            }
            data_type.modifiers.clear();

            let name = &column.name;
            let field = field_name(&column.name);
            if field != *name {
                notes.push(format!(
                    "column \"{name}\" is the field \"{field}\", because its name is reserved or has a dot"
                ));
            }
        }
        Ok(notes)
    }
}

pub(crate) fn alias_of(table: &Table) -> &str {
    table.name.as_ref().map_or("", |name| &name.name)
}

/// Returns a column's field name. Dots become `_`, as they would denote nested objects, and reserved names get a
/// suffix.
pub(crate) fn field_name(column: &str) -> String {
    let name = column.replace('.', "_");
    if name == DIGESTS || RESERVED_NAMES.contains(&name.as_str()) {
        return name + "_";
    }
    name
}

pub(crate) fn stem(name: &str) -> &str {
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
        assert_eq!(names.serial("shop-a_b-1f-ab452df3e9f3c7"), Some(31));
        assert_eq!(names.serial(&names.alternative_index("shop-a_b", 31)), Some(31));
        assert_eq!(Names::new("shop-", "b").serial(&index), None);
        assert_eq!(
            names.serial(&format!("shop-restored-{}", names.index("shop-t", 1))),
            None
        );
    }
}
