//! Computes a column's canonical type, which type changes preserve its values, and the value that existing rows get in
//! a new column.

use serde::{Deserialize, Serialize};
use towpath_cdc::modes::hex;
use towpath_cdc::text::Digits;

use super::{Server, charset_of, is_default};
use crate::column::Column;
use crate::default_value::Constant;
use crate::jdbc;

/// The prefixes of `text` and `blob`, each with its capacity in bytes.
const SIZES: [(&str, i64); 4] = [
    ("tiny", 0xff),
    ("", 0xffff),
    ("medium", 0xff_ffff),
    ("long", 0xffff_ffff),
];

/// A type that is the same for all its spellings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColumnType {
    /// One word in lower case.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub is_unsigned: bool,
    /// The length, precision or scale. The only display width that is kept is that of `tinyint(1)`.
    #[serde(skip_serializing_if = "is_default")]
    pub modifiers: Vec<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Vec<String>,
    /// The indexes of labels in which a `?` may stand for a character that `SHOW CREATE TABLE` cannot show.
    #[serde(skip_serializing_if = "is_default")]
    pub unclear_labels: Vec<usize>,
    /// The collation. It is empty unless the values are stored as text or labels.
    #[serde(skip_serializing_if = "is_default")]
    pub collation: String,
}

impl ColumnType {
    /// Builds the type of a declared column. `inherited` is the table's collation.
    pub(super) fn from_declaration(declared: &Column, inherited: &str, server: &Server) -> Self {
        let column = &declared.definition;
        let spelling = column.type_name.to_ascii_lowercase();
        let word = spelling.split(' ').next().unwrap_or_default();
        let is_unsigned = spelling.contains("unsigned");
        let [length, scale] = [column.length, column.scale].map(|number| number.map(i32::unsigned_abs));

        let positive = length.filter(|length| *length > 0);
        let rounding = length
            .zip(scale)
            .map_or_else(Vec::new, |(digits, scale)| vec![digits, scale]);

        let (name, modifiers) = match (word, column.jdbc_type) {
            ("bool" | "boolean", _) => ("tinyint", vec![1]),
            ("tinyint" | "int1", _) => (
                "tinyint",
                Vec::from_iter(length.filter(|width| *width == 1 && !is_unsigned)),
            ),
            ("int2", _) => ("smallint", vec![]),
            ("int3" | "middleint", _) => ("mediumint", vec![]),
            ("int4" | "integer", _) => ("int", vec![]),
            ("int8", _) => ("bigint", vec![]),
            (_, jdbc::FLOAT | jdbc::REAL) if scale.is_some() || length <= Some(24) => ("float", rounding),
            (_, jdbc::FLOAT | jdbc::DOUBLE) => ("double", rounding),
            (_, jdbc::DECIMAL | jdbc::NUMERIC) => {
                ("decimal", vec![positive.unwrap_or(10), scale.unwrap_or(0)])
            }
            ("bit", _) => (word, vec![positive.unwrap_or(1)]),
            ("time" | "datetime" | "timestamp" | "vector", _) => (word, Vec::from_iter(positive)),
            ("geomcollection", _) => ("geometrycollection", vec![]),
            ("long", jdbc::BLOB) => ("mediumblob", vec![]),
            ("long", _) => ("mediumtext", vec![]),
            ("longtext", _) if server.is_mariadb && declared.is_checked_json => ("json", vec![]),
            ("enum" | "set" | "tinytext" | "text" | "mediumtext" | "longtext", _) => (word, vec![]),
            (_, jdbc::CHAR | jdbc::NCHAR) => ("char", vec![length.unwrap_or(1)]),
            (_, jdbc::VARCHAR | jdbc::NVARCHAR) => ("varchar", Vec::from_iter(length)),
            (_, jdbc::BINARY | jdbc::VARBINARY) => (word, vec![length.unwrap_or(1)]),
            _ => (word, vec![]),
        };

        let mut found = Self {
            name: name.to_owned(),
            is_unsigned,
            modifiers,
            labels: column.labels(),
            ..Self::default()
        };

        if column.is_text() {
            let collation = server.resolve(
                column.charset.as_deref(),
                declared.collation.as_deref(),
                inherited,
            );
            let is_bytewise = spelling.ends_with(" binary") && collation != "binary";
            found.set_collation(if is_bytewise {
                format!("{}_bin", charset_of(&collation))
            } else {
                collation
            });
        } else if word == "json" && server.is_mariadb {
            found.set_collation("utf8mb4_bin".to_owned());
        }

        if let Some(characters) = positive {
            found.resize(characters.into());
        }
        found
    }

    pub fn charset(&self) -> &str {
        charset_of(&self.collation)
    }

    pub fn modifier(&self, index: usize) -> u32 {
        self.modifiers.get(index).copied().unwrap_or(0)
    }

    /// The size of an integer type.
    pub fn integer_bytes(&self) -> Option<u8> {
        let sizes = [
            ("tinyint", 1),
            ("smallint", 2),
            ("mediumint", 3),
            ("int", 4),
            ("bigint", 8),
        ];
        sizes
            .into_iter()
            .find(|(name, _)| *name == self.name)
            .map(|(_, bytes)| bytes)
    }

    /// The family (`text` or `blob`) and the capacity in bytes of a large type.
    pub fn large(&self) -> Option<(&'static str, i64)> {
        let family = ["text", "blob"]
            .into_iter()
            .find(|family| self.name.ends_with(family))?;
        let (_, bytes) = SIZES
            .into_iter()
            .find(|(prefix, _)| self.name.strip_suffix(family) == Some(prefix))?;
        Some((family, bytes))
    }

    /// Whether every value has the same text after a change to `new`.
    pub fn widens_to(&self, new: &Self) -> bool {
        if self.charset() != new.charset() && (self.charset(), new.charset()) != ("utf8mb3", "utf8mb4") {
            return false;
        }

        if let Some((from, to)) = self.integer_bytes().zip(new.integer_bytes()) {
            return if self.is_unsigned == new.is_unsigned {
                from <= to
            } else {
                self.is_unsigned && from < to
            };
        }

        let bytes = i64::from(self.modifier(0)) * max_character_bytes(self.charset());
        match (self.name.as_str(), self.large(), new.large()) {
            (_, Some((_, from)), Some((_, to))) => from <= to,
            ("varchar" | "varbinary", _, Some((_, to))) => bytes <= to,
            (name, ..) if name != new.name => false,
            // Another collation can merge labels.
            ("enum" | "set", ..) if self.collation != new.collation => false,
            ("char" | "varchar" | "varbinary", ..) => self.modifiers <= new.modifiers,
            _ => {
                self.modifiers == new.modifiers
                    && self.is_unsigned == new.is_unsigned
                    && new.labels.starts_with(&self.labels)
            }
        }
    }

    /// Applies `CONVERT TO CHARACTER SET`, which enlarges a `text` so that it holds as many characters as before.
    pub(super) fn convert(&mut self, collation: &str) {
        if !matches!(self.charset(), "" | "binary") {
            let characters = self
                .large()
                .map_or(0, |(_, bytes)| bytes / max_character_bytes(self.charset()));
            self.set_collation(collation.to_owned());
            self.resize(characters);
        }
    }

    /// Sets the collation. Text in the character set `binary` becomes a binary type.
    fn set_collation(&mut self, collation: String) {
        self.collation = collation;
        if self.collation == "binary" && self.labels.is_empty() {
            self.name = self
                .name
                .replace("json", "longtext")
                .replace("char", "binary")
                .replace("text", "blob");
            self.collation.clear();
        }
    }

    /// Replaces a large type with the smallest one that holds this many characters.
    fn resize(&mut self, characters: i64) {
        if let Some((family, _)) = self.large() {
            let bytes = characters * max_character_bytes(self.charset());
            let size = SIZES.into_iter().find(|(_, capacity)| bytes <= *capacity);
            self.name = format!("{}{family}", size.map_or("long", |(prefix, _)| prefix));
        }
    }

    /// The text of a default, or of the implicit one for `None`. Returns `None` if the server might store another value.
    pub(super) fn fill(&self, default: Option<&Constant>) -> Option<String> {
        let (text, is_number) = match default {
            Some(Constant::Number(text)) => (Some(text.as_str()), true),
            Some(Constant::Text(text)) => (Some(text.as_str()), false),
            None => (None, false),
        };
        let integer = || Some(text.unwrap_or("0").parse::<i128>().ok()?.to_string());
        // Accept only printable ASCII without backslashes, because other text depends on the client's character set or
        // on `sql_mode`. Reject trailing spaces, which the server may remove.
        let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'\\';
        let plain =
            Some(text.unwrap_or_default()).filter(|text| text.bytes().all(is_plain) && !text.ends_with(' '));

        match self.large().map_or(self.name.as_str(), |(family, _)| family) {
            _ if self.integer_bytes().is_some() => integer(),
            "bit" if is_number || text.is_none() => integer(),
            "float" | "double" => {
                integer().filter(|digits| digits.len() < 7 && text.is_none_or(|text| text == digits))
            }
            "decimal" => {
                let scale = self.modifier(1) as usize;
                let digits = Digits::parse(text.unwrap_or("0").as_bytes())?.trimmed(0);
                let is_zero = digits.whole == b"0" && digits.fraction.is_empty();
                let is_altered = digits.fraction.len() > scale
                    || matches!(digits.whole, [b'0', _, ..])
                    || (is_zero && digits.is_negative);
                String::from_utf8((!is_altered).then(|| digits.to_text(scale))?).ok()
            }
            _ if is_number => None,
            // Outside strict mode, MySQL ignores such a default.
            "text" | "blob" if text.is_some() => None,
            "char" | "varchar" | "text" => plain.map(str::to_owned),
            "varbinary" | "blob" => Some(format!("\\x{}", hex(plain?.as_bytes()))),
            "enum" => self
                .labels
                .iter()
                .find(|label| text.is_none_or(|text| text == *label))
                .cloned(),
            name @ ("date" | "datetime") if self.modifiers.is_empty() => {
                let zero = if name == "date" {
                    "0000-00-00"
                } else {
                    "0000-00-00 00:00:00"
                };
                let text = text.unwrap_or(zero);
                (text.replace(|character: char| character.is_ascii_digit(), "0") == zero)
                    .then(|| text.to_owned())
            }
            _ => None,
        }
    }
}

pub fn max_character_bytes(charset: &str) -> i64 {
    match charset.to_ascii_lowercase().as_str() {
        "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" => 4,
        "utf8" | "utf8mb3" | "ujis" | "eucjpms" => 3,
        "ucs2" | "big5" | "gbk" | "gb2312" | "sjis" | "cp932" | "euckr" => 2,
        _ => 1,
    }
}
