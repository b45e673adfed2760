//! Finds the expressions of `Compute` and `Condition` whose results cannot be predicted from a table's current rows.
//!
//! Example events cannot reveal these: they share one clock, and take only one branch of a condition. An expression is
//! *unpredictable* if it names the time, or a part of an event that is not the row. The test is lexical, so it also
//! matches a string literal with such a name.

use towpath_connect::ConfigMap;

use crate::host::Side;

/// The functions, variables and envelope fields whose values differ between two events of one row.
const EVENT_NAMES: [&str; 12] = [
    "now",
    "uuid",
    "timestamp",
    "offset",
    "partition",
    "headers",
    "op",
    "before",
    "transaction",
    "ts_ms",
    "ts_us",
    "ts_ns",
];
/// The fields of `source` that all events of a table share.
const TABLE_NAMES: [&str; 5] = ["connector", "name", "db", "schema", "table"];
/// The beginnings of a `keep.if` that keeps all deletes.
const DELETE_GUARDS: [&str; 3] = ["value.op=='d'||", "value.op==\"d\"||", "value.after==null||"];
/// The transforms that neither rename a field of the row, nor derive anything from it.
const TRANSPARENT: [&str; 2] = ["ExtractNewRecordState", "RegexRouter"];

/// What the expressions of a source and its sink mean for a comparison.
#[derive(Debug, Default)]
pub(crate) struct Unpredictable {
    pub(super) columns: Vec<Column>,
    /// Why any row may appear to differ, although it was copied as configured.
    pub(super) doubts: Vec<String>,
}

/// A column that an unpredictable expression assigns, and that affects nothing else.
#[derive(Debug)]
pub(super) struct Column {
    pub(super) side: Side,
    pub(super) name: String,
    /// The doubt if a destination has no column of this name, and so may have its value under another.
    pub(super) doubt: String,
}

/// One transform of a connector.
struct Step<'a> {
    side: Side,
    config: &'a ConfigMap,
    prefix: String,
}

impl Unpredictable {
    pub(crate) fn new(source: &ConfigMap, sink: &ConfigMap) -> Self {
        let steps: Vec<_> = steps(Side::Source, source)
            .chain(steps(Side::Sink, sink))
            .collect();
        let mut found = Self::default();
        for (index, step) in steps.iter().enumerate() {
            found.doubts.extend(step.filter_doubt());
            found.doubts.extend(step.predicate_doubt());

            let is_last_reader = steps[index + 1..].iter().all(Step::is_transparent);
            for (target, expression) in step.assignments() {
                if is_unpredictable(expression) {
                    found.add_assignment(step, target, is_last_reader, sink);
                }
            }
        }
        found
    }

    fn add_assignment(&mut self, step: &Step<'_>, target: &str, is_last_reader: bool, sink: &ConfigMap) {
        let doubt = step.doubt(&format!("{}set.{target}", step.prefix));
        let (name, is_column) = match target.split('.').collect::<Vec<_>>()[..] {
            ["value", "before", name, ..] | ["header", name, ..] | [name @ ("timestamp" | "partition")] => {
                (name, false)
            }
            ["value", "after", name, ..] | ["value", name, ..] => (name, true),
            _ => return self.doubts.push(doubt),
        };

        if !is_last_reader || is_in_settings(name, sink) {
            self.doubts.push(doubt.clone());
        }
        if is_column {
            self.columns.push(Column {
                side: step.side,
                name: name.to_owned(),
                doubt,
            });
        }
    }
}

fn steps(side: Side, config: &ConfigMap) -> impl Iterator<Item = Step<'_>> {
    let aliases = config.get("transforms").unwrap_or_default().split(',');
    let aliases = aliases.map(str::trim).filter(|alias| !alias.is_empty());
    aliases.map(move |alias| Step {
        side,
        config,
        prefix: format!("transforms.{alias}."),
    })
}

impl<'a> Step<'a> {
    fn get(&self, key: &str) -> Option<&'a str> {
        self.config.get(&format!("{}{key}", self.prefix)).map(str::trim)
    }

    /// Returns each target with its expression.
    fn assignments(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.config.iter().filter_map(|(key, expression)| {
            Some((key.strip_prefix(&self.prefix)?.strip_prefix("set.")?, expression?))
        })
    }

    /// Returns the key and the expression of the transform's predicate, if that is a `Condition`.
    fn condition(&self) -> Option<(String, &'a str)> {
        let key = format!("predicates.{}.condition", self.get("predicate")?);
        let expression = self.config.get(&key)?;
        Some((key, expression))
    }

    fn is_transparent(&self) -> bool {
        let class = self.get("type").unwrap_or_default();
        self.condition().is_none() && TRANSPARENT.iter().any(|name| class.ends_with(name))
    }

    fn filter_doubt(&self) -> Option<String> {
        let expression = self.get("keep.if")?;
        let key = format!("{}keep.if", self.prefix);

        let compact = expression.replace(char::is_whitespace, "");
        let guard = DELETE_GUARDS.iter().find(|guard| compact.starts_with(**guard));
        // A conditional operator would make the guard a part of its condition.
        let guarded = guard
            .and(expression.split_once("||"))
            .filter(|(_, rest)| !rest.contains('?'));
        let rule = guarded.map_or(expression, |(_, rest)| rest);
        if is_unpredictable(rule) {
            return Some(self.doubt(&key));
        }

        let keeps_deletes = guarded.is_some() || paths(rule).any(|path| path.starts_with("value.after."));
        let deletes_rows = keeps_deletes && self.get("filtered.updates") != Some("drop");
        (reads_value(rule) && !deletes_rows).then(|| self.stale_row_doubt(&key))
    }

    fn predicate_doubt(&self) -> Option<String> {
        let (key, expression) = self.condition()?;
        if is_unpredictable(expression) {
            return Some(self.doubt(&key));
        }
        let drops_records =
            self.get("keep.if").is_some() || self.get("type").is_some_and(|class| class.contains("Filter"));
        (drops_records && reads_value(expression)).then(|| self.stale_row_doubt(&key))
    }

    fn doubt(&self, key: &str) -> String {
        format!(
            "the {}'s `{key}` depends on the time or on a row's earlier events, so the current row does not determine \
             its result",
            self.connector()
        )
    }

    fn stale_row_doubt(&self, key: &str) -> String {
        format!(
            "the {}'s `{key}` drops updates, so the copy keeps earlier versions of rows; to delete those rows instead, \
             filter whole change events with a `keep.if` on the columns of `value.after`, and leave \
             `filtered.updates` unset",
            self.connector()
        )
    }

    fn connector(&self) -> &'static str {
        match self.side {
            Side::Source => "source",
            Side::Sink => "sink",
        }
    }
}

/// Splits a text into dotted names, such as `value.after.total`.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"_.".contains(letter))
}

fn reads_value(expression: &str) -> bool {
    paths(expression).any(|path| path.split('.').any(|name| name == "value"))
}

fn is_unpredictable(expression: &str) -> bool {
    // Unlike the variable, the function `timestamp` depends only on its arguments.
    paths(&expression.replace("timestamp(", "(")).any(|path| {
        let mut names = path
            .split('.')
            .take_while(|name| !["after", "key"].contains(name));
        while let Some(name) = names.next() {
            let is_position =
                name == "source" && !names.next().is_some_and(|next| TABLE_NAMES.contains(&next));
            // `ExtractNewRecordState` adds the envelope's fields to a row with this prefix.
            if is_position || name.starts_with("__") || EVENT_NAMES.contains(&name) {
                return true;
            }
        }
        false
    })
}

/// Whether one of the sink's own settings, such as `pk.fields`, names the field.
fn is_in_settings(name: &str, sink: &ConfigMap) -> bool {
    let own = sink.iter().filter(|(key, _)| !key.starts_with("transforms"));
    let mut named = own.filter_map(|(_, value)| value).flat_map(paths);
    named.any(|path| path.split('.').any(|part| part == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: &str = "formatTime(now(), 'yyyy-MM-dd')";

    /// Returns the configuration of a connector whose first transform is a `Compute` with one setting.
    fn compute(key: &str, value: &str, others: &[(&str, &str)]) -> ConfigMap {
        let key = format!("transforms.c.{key}");
        let own = [
            ("transforms", "c"),
            ("transforms.c.type", "Compute"),
            (key.as_str(), value),
        ];
        let mut config: ConfigMap = own.into_iter().collect();
        for (key, value) in others {
            config.insert(*key, *value);
        }
        config
    }

    #[test]
    fn filter_is_trusted_only_if_the_current_row_determines_the_copy() {
        let drop = [("transforms.c.filtered.updates", "drop")];
        for (rule, others, is_trusted) in [
            ("value.op == 'd' || value.after.total > 100", &[][..], true),
            (
                "value.op == 'd' || timestamp(value.after.timestamp) > value.after.before",
                &[],
                true,
            ),
            (
                "value.op == 'd' || value.source.table == 'a' || value.after.paid",
                &[],
                true,
            ),
            ("key.tenant == 'eu'", &[], true),
            ("value.after.total > 100", &[], true),
            ("has(value.after)", &[], false),
            ("value.op == 'd' || value.after.total > 100", &drop, false),
            ("value.total > 100", &[], false),
            (
                "value.op == 'd' || value.after.at > now() - duration('720h')",
                &[],
                false,
            ),
            (
                "value.op == 'd' || value.op == 'c' || value.after.total > 100",
                &[],
                false,
            ),
            ("value.op == 'd' || value['before'].total > 100", &[], false),
            ("value.op == 'd' || value.source.snapshot == 'true'", &[], false),
            ("value.op == 'd' || key.id > 5 ? false : true", &[], false),
        ] {
            let with = compute("keep.if", rule, others);
            let without = ConfigMap::new();
            for found in [
                Unpredictable::new(&with, &without),
                Unpredictable::new(&without, &with),
            ] {
                assert_eq!(found.doubts.is_empty(), is_trusted, "{rule} {others:?}");
            }
        }
    }

    #[test]
    fn condition_is_doubted_if_it_is_unpredictable_or_drops_updates() {
        for (class, condition, is_trusted) in [
            ("MaskField$Value", "value.country == 'FR'", true),
            ("MaskField$Value", "value.at < now()", false),
            ("Filter", "value.country == 'FR'", false),
            ("Filter", "key.id < 0", true),
        ] {
            let others = [
                ("transforms.c.type", class),
                ("predicates.p.condition", condition),
            ];
            let found = Unpredictable::new(&compute("predicate", "p", &others), &ConfigMap::new());
            assert_eq!(found.doubts.is_empty(), is_trusted, "{class} {condition}");
        }
    }

    #[test]
    fn unpredictable_assignment_is_doubted_if_it_can_affect_more_than_its_column() {
        let then = |class| [("transforms", "t"), ("transforms.t.type", class)];
        for (target, expression, sink, column, is_trusted) in [
            ("value.after.day", DAY, &[][..], Some("day"), true),
            (
                "value.after.day",
                DAY,
                &then("ExtractNewRecordState"),
                Some("day"),
                true,
            ),
            ("value.after.old", "value.before.total", &[], Some("old"), true),
            ("value.after.label", "value.after.op", &[], None, true),
            ("header.day", DAY, &[], None, true),
            ("value.day", DAY, &then("ValueToKey"), Some("day"), false),
            ("value.day", DAY, &[("pk.fields", "id,day")], Some("day"), false),
            ("key.day", DAY, &[], None, false),
            ("topic", DAY, &[], None, false),
        ] {
            let source = compute(&format!("set.{target}"), expression, &[]);
            let found = Unpredictable::new(&source, &sink.iter().copied().collect());
            assert_eq!(
                found.columns.first().map(|column| &*column.name),
                column,
                "{target}"
            );
            assert_eq!(found.doubts.is_empty(), is_trusted, "{target} {sink:?}");
        }
    }
}
