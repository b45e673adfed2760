//! The keys of `Compute`. Validation and the constructor share one parser, which reports every key that is wrong.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_connect::config_def::Validator;
use towpath_connect::data::logical;
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConfigWarning, SchemaRef};
use towpath_connector_kit::change_events::Placeholder;

use super::assignment::Assignment;
use super::filter::Filter;
use super::target::{Target, parse_schema};
use crate::context;
use crate::expression::{Expression, Options};
use crate::path::Side;

const KEEP: &str = "keep.if";
const SET: &str = "set.";
const SCHEMA: &str = "schema.";
const REMOVE: &str = "remove";
const TOMBSTONES: &str = "tombstones";
const NULL_OPERANDS: &str = "null.operands";
const FILTERED_UPDATES: &str = "filtered.updates";
const HMAC_SECRET: &str = "hmac.secret";

/// The most keys `set.TARGET`, which bounds the time of a validation.
const MAX_ASSIGNMENTS: usize = 1_000;

/// Each key that is wrong, and why.
type Problems = Vec<(String, String)>;

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) filter: Option<Arc<Filter>>,
    /// In the order of their targets.
    pub(super) assignments: Vec<Arc<Assignment>>,
    pub(super) removals: Vec<Target>,
    pub(super) tombstones: Tombstones,
    pub(super) placeholder: Option<Placeholder>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tombstones {
    Keep,
    Drop,
    Evaluate,
}

pub(crate) fn config_def() -> ConfigDef {
    let choice = |name, values: &'static [&'static str]| {
        let key = ConfigKey::string(name)
            .default(values[0])
            .valid(Validator::OneOf(values));
        key.recommended(values.iter().copied().map(str::to_owned).collect())
    };
    let keys = [
        ConfigKey::string(KEEP).default_null().high().doc(
            "A CEL expression. A record is dropped if it is false. To change records, add keys `set.TARGET` with \
             expressions, such as `set.value.total`, and give new fields their types in keys `schema.TARGET`.",
        ),
        ConfigKey::list(REMOVE).default("").doc("The fields and headers to remove last, such as `value.address.zip,header.trace`."),
        choice(TOMBSTONES, &["keep", "drop", "evaluate"]).doc(
            "What happens to a record whose value is null. `keep` skips the expressions that read or assign the value, \
             `drop` drops the record, and `evaluate` runs all expressions.",
        ),
        choice(NULL_OPERANDS, &["fail", "propagate"])
            .doc("Whether an assignment that meets a null operand fails the record, or has a null result."),
        choice(FILTERED_UPDATES, &["delete", "drop"]).low().doc(
            "What happens to a change event whose update takes a row out of `keep.if`. `delete` turns it into a delete \
             event, unless `keep.if` drops those.",
        ),
        ConfigKey::password(HMAC_SECRET).default_null().doc("The secret of the function `hmac`."),
        context::placeholder_key(),
    ];

    let def = keys.into_iter().fold(ConfigDef::new(), ConfigDef::define);
    def.pass_through(SET).pass_through(SCHEMA).warn_with(|config| {
        let problems = Settings::parse(config).err().into_iter().flatten();
        problems
            .map(|(key, problem)| ConfigWarning::blocking(key, problem))
            .collect()
    })
}

impl Settings {
    pub(super) fn parse(config: &ConfigMap) -> Result<Self, Problems> {
        let text = |key| config.get(key).map(str::trim).filter(|text| !text.is_empty());
        let mut parser = Parser {
            config,
            options: Options {
                hmac_secret: config.get(HMAC_SECRET).map(str::trim),
                has_offset: true,
                ..Options::default()
            },
            problems: Vec::new(),
        };

        let keep = config
            .get(KEEP)
            .map(|source| Expression::compile(KEEP, source, parser.options));
        let keep = keep.and_then(|compiled| parser.check(KEEP, compiled));
        let assignments = parser.assignments();
        let removals = parser.removals();
        if text(TOMBSTONES).is_none() {
            parser.require_choice_for_tombstones(&assignments);
        }
        if parser.problems.is_empty() && keep.is_none() && assignments.is_empty() && removals.is_empty() {
            let problem = format!(
                "`Compute` has nothing to do; set `{KEEP}`, `{REMOVE}`, or a key such as `{SET}value.FIELD`"
            );
            parser.problems.push((KEEP.to_owned(), problem));
        }
        if !parser.problems.is_empty() {
            return Err(parser.problems);
        }

        let may_delete_updates = text(FILTERED_UPDATES) != Some("drop");
        Ok(Self {
            filter: keep.map(|condition| Arc::new(Filter::new(condition, may_delete_updates))),
            assignments: assignments.into_iter().map(Arc::new).collect(),
            removals,
            tombstones: match text(TOMBSTONES) {
                Some("drop") => Tombstones::Drop,
                Some("evaluate") => Tombstones::Evaluate,
                _ => Tombstones::Keep,
            },
            placeholder: context::placeholder(config),
        })
    }
}

struct Parser<'a> {
    config: &'a ConfigMap,
    options: Options<'a>,
    problems: Problems,
}

impl<'a> Parser<'a> {
    fn check<T>(&mut self, key: &str, outcome: Result<T, String>) -> Option<T> {
        outcome
            .map_err(|problem| self.problems.push((key.to_owned(), problem)))
            .ok()
    }

    fn reject(&mut self, key: &str, problem: String) {
        self.problems.push((key.to_owned(), problem));
    }

    /// Returns the keys with this prefix and their values, by target.
    fn by_target(&mut self, prefix: &str) -> BTreeMap<Target, (&'a str, &'a str)> {
        let mut found = BTreeMap::new();
        for (key, value) in self.config.iter() {
            let Some(target) = key
                .strip_prefix(prefix)
                .and_then(|target| self.check(key, Target::parse(target)))
            else {
                continue;
            };
            if let Some((other, _)) = found.insert(target, (key, value.unwrap_or_default())) {
                self.reject(key, format!("`{other}` has the same target; remove one of them"));
            }
        }
        found
    }

    fn assignments(&mut self) -> Vec<Assignment> {
        let sets = self.by_target(SET);
        if let Some((key, _)) = sets.values().nth(MAX_ASSIGNMENTS) {
            self.reject(
                key,
                format!("a transform has at most {MAX_ASSIGNMENTS} assignments; use several transforms"),
            );
            return Vec::new();
        }
        for ((outer, (other, _)), (inner, (key, _))) in sets.iter().zip(sets.iter().skip(1)) {
            if outer.contains(inner) {
                self.reject(
                    key,
                    format!("`{other}` replaces the field's parent; move this key to a second transform"),
                );
            }
        }
        let schemas = self.schemas(&sets);

        let mut assignments = Vec::new();
        for (target, (key, source)) in &sets {
            let declared = schemas.get(target);
            let Some(assignment) = self.assignment(key, source, target, declared, false) else {
                continue;
            };

            let reads = &assignment.expression.reads;
            let mirrored_source = match (target.row_name(), reads.has_field("before")) {
                (None, false) => Some(*source),
                // The row before `before` is unknown.
                (None, true) => Some("null"),
                (Some(_), reads_before) => (reads.has_field("after") && !reads_before).then_some(*source),
            };
            let is_free = |mirror: &Target| {
                !sets
                    .keys()
                    .any(|set| set.contains(mirror) || mirror.contains(set))
            };
            if let Some((mirror, source)) = target.mirrored().filter(is_free).zip(mirrored_source) {
                assignments.extend(self.assignment(key, source, &mirror, declared, true));
            }
            assignments.push(assignment);
        }
        assignments.sort_by(|one, other| one.target.cmp(&other.target));
        assignments
    }

    fn assignment(
        &mut self,
        key: &str,
        source: &str,
        target: &Target,
        declared: Option<&SchemaRef>,
        is_mirror: bool,
    ) -> Option<Assignment> {
        let options = Options {
            is_mirror,
            is_decimal: declared.is_some_and(|schema| schema.name() == Some(logical::DECIMAL)),
            ..self.options
        };
        Some(Assignment {
            expression: self.check(key, Expression::compile(key, source, options))?,
            target: target.clone(),
            declared: declared.cloned(),
            propagates_nulls: self.config.get(NULL_OPERANDS).map(str::trim) == Some("propagate"),
            is_mirror,
        })
    }

    /// A field of `before` without its own type takes that of `after`.
    fn schemas(&mut self, sets: &BTreeMap<Target, (&str, &str)>) -> BTreeMap<Target, SchemaRef> {
        let mut schemas = BTreeMap::new();
        for (target, (key, text)) in self.by_target(SCHEMA) {
            if !target.has_schema_key() {
                self.reject(key, format!("the type of `{target}` is fixed; remove this key"));
            } else if !sets.contains_key(&target) {
                self.reject(
                    key,
                    format!("there is no `{SET}{target}`; add it, or remove this key"),
                );
            } else if let Some(schema) = self.check(key, parse_schema(text)) {
                schemas.extend(target.mirrored().map(|mirror| (mirror, Arc::clone(&schema))));
                schemas.insert(target, schema);
            }
        }
        schemas
    }

    fn removals(&mut self) -> Vec<Target> {
        let listed = self
            .config
            .get(REMOVE)
            .unwrap_or_default()
            .split(',')
            .map(str::trim);
        let mut removals = Vec::new();
        for text in listed.filter(|text| !text.is_empty()) {
            if [" value.", " key.", " header."]
                .iter()
                .any(|next| text.replace(char::is_whitespace, " ").contains(next))
            {
                self.reject(REMOVE, "separate the paths with commas".to_owned());
            }
            match self.check(REMOVE, Target::parse(text)) {
                Some(target @ Target::Header(_)) => removals.push(target),
                Some(target @ Target::Field(..)) if text.contains('.') => {
                    removals.extend(target.mirrored().filter(|mirror| mirror.row_name().is_none()));
                    removals.push(target);
                }
                Some(target) => self.reject(
                    REMOVE,
                    format!("`{target}` is no field or header; set `{SET}{target}=null` instead"),
                ),
                None => {}
            }
        }
        removals.sort();
        removals.dedup();
        removals
    }

    /// A tombstone deletes a row only if it gets the row's key, topic and partition.
    fn require_choice_for_tombstones(&mut self, assignments: &[Assignment]) {
        let routes = |assignment: &&Assignment| {
            let is_route = matches!(
                assignment.target,
                Target::Field(Side::Key, _) | Target::Topic | Target::Partition
            );
            is_route && assignment.expression.reads.has_side(Side::Value)
        };
        if let Some(assignment) = assignments.iter().find(routes) {
            let problem = format!(
                "it reads the value, which a tombstone lacks, so deletes would not follow their rows; compute it from \
                 the key or a header, or set `{TOMBSTONES}` to `drop`, or to `keep` to pass them on without this change"
            );
            self.reject(&assignment.expression.key, problem);
        }
    }
}
