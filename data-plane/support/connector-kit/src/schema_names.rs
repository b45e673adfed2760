//! Adjusts schema and field names as Debezium does, so that they are valid in Avro.

use std::fmt::Write;

/// The value of `schema.name.adjustment.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adjustment {
    /// Leaves names unchanged.
    None,
    /// Replaces each character that Avro does not allow with an underscore.
    Avro,
    /// Replaces each character that Avro does not allow with its code, such as `_u002d`. Underscores are escaped too,
    /// so that names cannot collide.
    AvroUnicode,
}

pub const CHOICES: [(&str, Adjustment); 3] = [
    ("none", Adjustment::None),
    ("avro", Adjustment::Avro),
    ("avro_unicode", Adjustment::AvroUnicode),
];

impl Adjustment {
    /// The mode with this lower-case name, or else `None`.
    pub fn named(name: &str) -> Self {
        let found = CHOICES.iter().find(|(word, _)| *word == name);
        found.map_or(Self::None, |(_, mode)| *mode)
    }

    /// Adjusts a schema name, in which dots are valid.
    pub fn adjust(self, name: &str) -> String {
        self.replace(name, true)
    }

    pub fn adjust_field(self, name: &str) -> String {
        self.replace(name, false)
    }

    fn replace(self, name: &str, keeps_dots: bool) -> String {
        if self == Self::None {
            return name.to_owned();
        }

        let mut out = String::with_capacity(name.len());
        // Iterate over UTF-16 code units like Java, so a character above U+FFFF counts twice.
        for (index, unit) in name.encode_utf16().enumerate() {
            let character = char::from_u32(u32::from(unit)).unwrap_or(char::REPLACEMENT_CHARACTER);
            if self.keeps(character, index == 0) && (keeps_dots || character != '.') {
                out.push(character);
            } else if self == Self::AvroUnicode {
                // Match Debezium, which prefixes `00` to codes of up to two digits and does not pad longer ones.
                let zeros = if unit <= 0xff { "00" } else { "" };
                let written = write!(out, "_u{zeros}{unit:x}");
                debug_assert!(written.is_ok(), "writing to a string cannot go wrong");
            } else {
                out.push('_');
                if index == 0 && character.is_ascii_digit() {
                    out.push(character);
                }
            }
        }
        out
    }

    fn keeps(self, character: char, is_first: bool) -> bool {
        match character {
            '_' => self != Self::AvroUnicode,
            '0'..='9' | '.' => !is_first,
            other => other.is_ascii_alphabetic(),
        }
    }
}
