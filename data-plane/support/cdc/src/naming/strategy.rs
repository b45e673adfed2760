//! Debezium's standard classes for `topic.naming.strategy`, which name the topics and schemas of tables.

use towpath_connect::config_def::ConfigWarning;
use towpath_connect::pattern::{PatternError, SearchPattern};
use towpath_connect::{ConfigMap, Pattern};
use towpath_connector_kit::{SettingError, Values};

use crate::claims::value;

pub(crate) const STRATEGY: &str = "topic.naming.strategy";
pub(crate) const CLASSES: [&str; 6] = [
    "io.debezium.schema.DefaultTopicNamingStrategy",
    "io.debezium.schema.DefaultUnicodeTopicNamingStrategy",
    "io.debezium.schema.DefaultRegexTopicNamingStrategy",
    "io.debezium.schema.SchemaTopicNamingStrategy",
    "io.debezium.schema.SchemaUnicodeTopicNamingStrategy",
    "io.debezium.schema.SchemaRegexTopicNamingStrategy",
];
pub(crate) const REGEX: &str = "topic.regex";
pub(crate) const REPLACEMENT: &str = "topic.replacement";
pub(crate) const UNIQUENESS: &str = "topic.key.enforce.uniqueness";
pub(crate) const KEY_FIELD: &str = "topic.key.field.name";
pub(crate) const KEY_REGEX: &str = "topic.key.field.regex";
pub(crate) const KEY_REPLACEMENT: &str = "topic.key.field.replacement";

#[derive(Clone, Debug)]
pub(super) struct Strategy {
    /// Whether a topic's name has the table's schema or database. The `Default` classes include only a database, and the
    /// `Schema` classes only a schema.
    pub(super) has_namespace: bool,
    /// Whether underscores and invalid characters are written as `_uXXXX`.
    pub(super) escapes: bool,
    pub(super) route: Option<Rewrite>,
    /// The key field that tells the tables of one topic apart, and how its value derives from the table's own topic.
    pub(super) key_field: Option<(String, Option<Rewrite>)>,
}

impl Strategy {
    /// Reads the strategy. `namespace` is `schema` or `database`. An unknown class is rejected elsewhere, as an
    /// unsupported key.
    pub(super) fn read<F>(values: &Values<'_, F>, namespace: &str) -> Result<Self, SettingError> {
        let class = standard_class(values.text(STRATEGY));
        let mut strategy = Self {
            has_namespace: class.is_none_or(|class| class.contains(".Schema") == (namespace == "schema")),
            escapes: class.is_some_and(|class| class.contains("Unicode")),
            route: None,
            key_field: None,
        };
        if !class.is_some_and(is_regex_class) {
            return Ok(strategy);
        }

        let required = |key| {
            SettingError::new(
                key,
                format!("must be set, because `{STRATEGY}` is a regex strategy"),
            )
        };
        strategy.route = Some(Rewrite::read(values, REGEX, REPLACEMENT)?.ok_or_else(|| required(REGEX))?);
        let identifier = Rewrite::read(values, KEY_REGEX, KEY_REPLACEMENT)?;

        if values.flag(UNIQUENESS) {
            let name = values.optional(KEY_FIELD).ok_or_else(|| required(KEY_FIELD))?;
            strategy.key_field = Some((name.to_owned(), identifier));
        }
        Ok(strategy)
    }
}

fn standard_class(name: &str) -> Option<&'static str> {
    CLASSES.into_iter().find(|class| class.eq_ignore_ascii_case(name))
}

fn is_regex_class(class: &str) -> bool {
    class.contains("Regex")
}

/// Warns about the keys of the regex strategies if another strategy is in use.
pub(crate) fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let class = value(config, STRATEGY).and_then(standard_class);
    if class.is_some_and(is_regex_class) {
        return Vec::new();
    }
    let keys = [
        REGEX,
        REPLACEMENT,
        UNIQUENESS,
        KEY_FIELD,
        KEY_REGEX,
        KEY_REPLACEMENT,
    ]
    .into_iter();
    let message = format!(
        "this key has no effect unless `{STRATEGY}` is `DefaultRegexTopicNamingStrategy` or \
         `SchemaRegexTopicNamingStrategy` in `io.debezium.schema`"
    );
    let set = keys.filter(|key| value(config, key).is_some());
    set.map(|key| ConfigWarning::new(key, &message)).collect()
}

/// Java's `replaceFirst`, for names that match as a whole. The first match can be shorter than the name, as with a lazy
/// quantifier at the end, and the rest of the name is then kept.
#[derive(Clone, Debug)]
pub(super) struct Rewrite {
    whole: Pattern,
    /// The pattern, followed by a group for the rest.
    first: Pattern,
    replacement: String,
}

impl Rewrite {
    fn read<F>(
        values: &Values<'_, F>,
        key: &str,
        replacement_key: &str,
    ) -> Result<Option<Self>, SettingError> {
        let Some(regex) = values.optional(key) else {
            return Ok(None);
        };
        let replacement = values.optional(replacement_key);
        let replacement = replacement
            .ok_or_else(|| SettingError::new(replacement_key, format!("must be set, because `{key}` is")))?;

        let invalid = |error| SettingError::new(key, format!("is not a valid regular expression: {error}"));
        let search = SearchPattern::compile(regex).map_err(invalid)?;
        search.replacement(replacement, &[]).map_err(|error| {
            SettingError::new(
                replacement_key,
                format!("is not a valid replacement for `{key}`: {error}"),
            )
        })?;

        Ok(Some(Self {
            whole: Pattern::compile(regex).map_err(invalid)?,
            first: Pattern::compile(&format!("(?:{regex})(?<unmatchedRest>(?s:.*))")).map_err(invalid)?,
            replacement: format!("{replacement}${{unmatchedRest}}"),
        }))
    }

    /// Returns `None` if the name does not match.
    pub(super) fn apply(&self, name: &str) -> Result<Option<String>, PatternError> {
        if !self.whole.full_match(name)? {
            return Ok(None);
        }
        self.first.replace_full_match(name, &self.replacement)
    }
}
