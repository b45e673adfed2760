//! Puts the rules of `--exclude-columns` and `--mask` into the source's `column.*` settings. Expressions that were
//! written by hand share those settings, and are never changed.

use std::collections::BTreeSet;

use towpath_rest::shell_word;
use towpath_types::ConnectorConfig;
use towpath_wire::v1::{ChangePipelineRequest, CreatePipelineRequest};

use crate::error::{Field, RequestError};
use crate::glob::ColumnGlob;
use crate::report::Finding;
use crate::shaping::MAX_RULE_BYTES;

pub(crate) const EXCLUDE: Field = Field("exclude_columns");
pub(crate) const TRUNCATE_PREFIX: &str = "column.truncate.to.";
const MASK: Field = Field("masks");
const REMOVE_EXCLUDE: Field = Field("remove_exclude_columns");
const REMOVE_MASK: Field = Field("remove_masks");

const EXCLUDE_KEY: &str = "column.exclude.list";
const STARS_KEY: &str = "column.mask.with.8.chars";
const ALLOW_KEY: &str = "column.mask.none";
const HASH_PREFIX: &str = "column.mask.hash.v2.SHA-256.with.salt.";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColumnRule {
    /// The source's key, which says what happens to the columns. A hash's key has its salt, so messages omit it.
    pub(crate) key: String,
    pub(crate) glob: ColumnGlob,
}

/// What a request changes in the column rules.
pub(crate) struct ColumnEdit {
    /// These rules replace those with the same glob.
    added: Vec<ColumnRule>,
    /// Each glob, with the option that has set its rule.
    removed: Vec<(Field, ColumnGlob)>,
}

impl ColumnRule {
    /// Returns a source's rules, without the expressions that were written by hand.
    pub(crate) fn all(source: &ConnectorConfig) -> Vec<Self> {
        let rule = |(key, expression): (&str, &str)| {
            Some(Self {
                key: key.to_owned(),
                glob: ColumnGlob::from_expression(expression)?,
            })
        };
        expressions(source).filter_map(rule).collect()
    }

    pub(crate) fn field(&self) -> Field {
        if self.key == EXCLUDE_KEY { EXCLUDE } else { MASK }
    }

    /// The option that sets the rule, without the kind of a mask.
    pub(crate) fn option(&self) -> String {
        format!("{} {}", self.field(), shell_word(&self.glob.to_string()))
    }

    /// The option that removes the rule.
    pub(crate) fn removal(&self) -> String {
        let field = if self.key == EXCLUDE_KEY {
            REMOVE_EXCLUDE
        } else {
            REMOVE_MASK
        };
        format!("{field} {}", shell_word(&self.glob.to_string()))
    }

    fn is_removed_by(&self, (field, glob): &(Field, ColumnGlob)) -> bool {
        self.field().0 == field.0 && glob.names(&self.glob)
    }
}

impl ColumnEdit {
    pub(crate) fn from_creation(request: &CreatePipelineRequest) -> Result<Self, RequestError> {
        let update = request.update_rules.clone().unwrap_or_default();
        Self::parse(
            [&request.exclude_columns, &request.masks],
            [&update.remove_exclude_columns, &update.remove_masks],
            request.ordered,
        )
    }

    pub(crate) fn from_change(
        request: &ChangePipelineRequest,
        is_ordered: bool,
    ) -> Result<Self, RequestError> {
        Self::parse(
            [&request.exclude_columns, &request.masks],
            [&request.remove_exclude_columns, &request.remove_masks],
            is_ordered,
        )
    }

    fn parse(
        [excluded, masks]: [&[String]; 2],
        [unexcluded, unmasked]: [&[String]; 2],
        is_ordered: bool,
    ) -> Result<Self, RequestError> {
        let all = [
            (EXCLUDE, excluded),
            (MASK, masks),
            (REMOVE_EXCLUDE, unexcluded),
            (REMOVE_MASK, unmasked),
        ];
        for (field, values) in all.into_iter().filter(|(_, values)| !values.is_empty()) {
            // A topic per table neither hides key columns, nor removes the values that were copied.
            if !is_ordered {
                return Err(RequestError::RulesNeedOrdered(field));
            }
            if values.concat().len() > MAX_RULE_BYTES {
                return Err(RequestError::LongRules(field));
            }
        }

        let mut edit = Self {
            added: Vec::new(),
            removed: Vec::new(),
        };
        for list in excluded {
            edit.add(EXCLUDE_KEY, list, EXCLUDE)?;
        }
        for value in masks {
            let (list, how) = split_mask(value);
            edit.add(&mask_key(how).ok_or(RequestError::MaskForm)?, list, MASK)?;
        }
        for (field, option, lists) in [
            (EXCLUDE, REMOVE_EXCLUDE, unexcluded),
            (MASK, REMOVE_MASK, unmasked),
        ] {
            for list in lists {
                let globs = ColumnGlob::parse_list(split_mask(list).0, option)?;
                edit.removed.extend(globs.into_iter().map(|glob| (field, glob)));
            }
        }
        Ok(edit)
    }

    fn add(&mut self, key: &str, list: &str, field: Field) -> Result<(), RequestError> {
        for glob in ColumnGlob::parse_list(list, field)? {
            match self.added.iter().find(|rule| rule.glob == glob) {
                Some(rule) if rule.key == key => {}
                Some(_) => return Err(RequestError::RepeatedRule(glob.to_string(), field)),
                None => self.added.push(ColumnRule {
                    key: key.to_owned(),
                    glob,
                }),
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    /// Gives the source the edited `earlier` rules. Returns those that stay although the edit does not name them.
    pub(crate) fn apply(
        &self,
        mut earlier: Vec<ColumnRule>,
        source: &mut ConnectorConfig,
    ) -> Vec<ColumnRule> {
        let is_dropped = |rule: &ColumnRule| {
            self.added.iter().any(|added| added.glob == rule.glob)
                || self.removed.iter().any(|removal| rule.is_removed_by(removal))
        };
        earlier.retain(|rule| self.added.contains(rule) || !is_dropped(rule));

        let new = self.added.iter().filter(|rule| !earlier.contains(rule));
        let rules: Vec<_> = earlier.iter().chain(new).cloned().collect();
        store(&rules, source);

        earlier.retain(|rule| !self.added.contains(rule));
        earlier
    }

    /// Warns of the removals that match none of the rules.
    pub(crate) fn unmatched_removals(&self, rules: &[ColumnRule]) -> Vec<Finding> {
        let unmatched = self
            .removed
            .iter()
            .filter(|removal| !rules.iter().any(|rule| rule.is_removed_by(removal)));
        unmatched
            .map(|(field, glob)| Finding::general(format!("there is no `{field}` for \"{glob}\" to remove")))
            .collect()
    }
}

pub(crate) fn is_rule_key(key: &str) -> bool {
    key == EXCLUDE_KEY || key.starts_with("column.mask.") || key.starts_with(TRUNCATE_PREFIX)
}

/// The expressions that were written by hand, with their keys.
pub(crate) fn handwritten(source: &ConnectorConfig) -> Vec<(&str, &str)> {
    let mut all: Vec<_> = expressions(source).collect();
    all.retain(|(_, expression)| ColumnGlob::from_expression(expression).is_none());
    all.sort_by_key(|(key, _)| *key);
    all
}

/// Splits each setting at all commas. An expression with an escaped comma becomes several, which [`store`] rejoins.
fn expressions(source: &ConnectorConfig) -> impl Iterator<Item = (&str, &str)> {
    let settings = source.iter().filter(|(key, _)| is_rule_key(key));
    settings.flat_map(|(key, list)| {
        let expressions = list.unwrap_or_default().split_terminator(',');
        expressions.map(move |expression| (key, expression))
    })
}

/// Replaces the source's rules. A setting whose rules stay keeps its text, so that a repeated request changes nothing.
fn store(rules: &[ColumnRule], source: &mut ConnectorConfig) {
    let old = ColumnRule::all(source);
    let keys: BTreeSet<_> = old.iter().chain(rules).map(|rule| rule.key.as_str()).collect();
    for key in keys {
        let [before, after] = [&old[..], rules].map(|all| {
            let own = all.iter().filter(|rule| rule.key == key);
            own.map(|rule| rule.glob.expression()).collect::<Vec<_>>()
        });
        if before == after {
            continue;
        }

        let own = handwritten(source).into_iter().filter(|(other, _)| *other == key);
        let list: Vec<_> = own.map(|(_, text)| text.to_owned()).chain(after).collect();
        if list.is_empty() {
            source.remove(key);
        } else {
            source.insert(key, list.join(","));
        }
    }
}

/// Splits a value of `--mask` at its first unescaped `=`, into the globs and the kind of mask.
fn split_mask(value: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let parts = value.split_once(|character: char| {
        let is_separator = character == '=' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_separator
    });
    parts.unwrap_or((value, "stars"))
}

fn mask_key(how: &str) -> Option<String> {
    let is_salt = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    match how.trim().split_once(':') {
        None if how.trim() == "none" => Some(ALLOW_KEY.to_owned()),
        None => (how.trim() == "stars").then(|| STARS_KEY.to_owned()),
        // Require a salt, because the plain hash of an address or a short number is easy to reverse.
        Some(("hash", salt)) if !salt.is_empty() && salt.chars().all(is_salt) => {
            Some(format!("{HASH_PREFIX}{salt}"))
        }
        Some(("truncate", length)) => Some(format!("{TRUNCATE_PREFIX}{}.chars", length.parse::<u16>().ok()?)),
        Some(_) => None,
    }
}
