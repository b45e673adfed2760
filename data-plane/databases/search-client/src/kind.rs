//! The mappings of columns. Each covers a whole family of types, so that widening a column needs no new index.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

/// The maximum length, in characters, of text that is also indexed as a keyword for sorting and aggregation.
pub const KEYWORD_LENGTH: u32 = 256;
/// The default of `index.mapping.total_fields.limit`.
const FIELD_LIMIT: usize = 1000;
const TIME_FORMATS: &str =
    "strict_hour_minute_second_fraction||strict_hour_minute_second||strict_time||strict_time_no_millis";

/// A family of types with one mapping. The serialized names are stored in the indexes' `_meta`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Boolean,
    Integer,
    Float,
    Decimal,
    Text,
    Bytes,
    Date,
    Time,
    Json,
}

impl Kind {
    /// Returns the plural noun for this kind, for use in messages.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Boolean => "booleans",
            Self::Integer => "integers",
            Self::Float => "floating-point numbers",
            Self::Decimal => "decimals",
            Self::Text => "text",
            Self::Bytes => "bytes",
            Self::Date => "dates",
            Self::Time => "times of day",
            Self::Json => "JSON",
        }
    }

    /// Returns the field mapping. `ignore_malformed` accepts values that cannot be indexed, such as NaN and infinity.
    pub fn mapping(self) -> Json {
        let keyword = json!({ "keyword": { "type": "keyword", "ignore_above": KEYWORD_LENGTH } });
        match self {
            Self::Boolean => json!({ "type": "boolean" }),
            Self::Integer => json!({ "type": "long" }),
            Self::Float => json!({ "type": "double", "ignore_malformed": true }),
            // The keyword subfield allows exact matches on values that a double would round.
            Self::Decimal => json!({ "type": "double", "ignore_malformed": true, "fields": keyword }),
            Self::Text => json!({ "type": "text", "fields": keyword }),
            Self::Bytes => json!({ "type": "binary" }),
            Self::Date => json!({ "type": "date", "ignore_malformed": true }),
            Self::Time => json!({ "type": "date", "ignore_malformed": true, "format": TIME_FORMATS }),
            // Use a disabled object, the only mapping that accepts every JSON value and adds no fields.
            Self::Json => json!({ "type": "object", "enabled": false }),
        }
    }

    /// Whether values of this kind can be searched in a field that the sink mapped for `other`.
    pub fn fits_kind(self, other: Self) -> bool {
        self == other || (self.is_number() && matches!(other, Self::Float | Self::Decimal))
    }

    /// Whether a user's mapping indexes this kind without coercion. `is_whole` is true if the values have no fraction.
    /// Mapping types not listed here pass, because the search engine rejects unsuitable values for them.
    pub fn fits_mapping(self, mapping: &Json, is_whole: bool) -> bool {
        match mapping["type"].as_str().unwrap_or("object") {
            "long" | "integer" | "short" | "byte" | "unsigned_long" => is_whole,
            "double" | "float" | "half_float" | "scaled_float" => self.is_number(),
            "boolean" => self == Self::Boolean,
            "binary" => self == Self::Bytes,
            "date" | "date_nanos" => matches!(self, Self::Date | Self::Time | Self::Text | Self::Integer),
            "text" | "keyword" => self != Self::Json,
            "object" | "nested" => self == Self::Json || mapping["enabled"] == false,
            _ => true,
        }
    }

    fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Float | Self::Decimal)
    }
}

/// Returns the setting that raises the field limit for a wide table. Empty if the default suffices or a limit is set.
pub fn raised_field_limit(columns: usize, settings: &Json) -> Map<String, Json> {
    // Each column needs up to two fields. Leave headroom for fields from templates and for future columns.
    let fields = 2 * columns + FIELD_LIMIT / 2;
    let is_needed = fields > FIELD_LIMIT && settings["mapping"]["total_fields"]["limit"].is_null();
    Map::from_iter(is_needed.then(|| ("index.mapping.total_fields.limit".to_owned(), fields.into())))
}
