//! Puts the rules of `--where`, `--target-schema` and `--embed` into the connectors' settings. It reads only a rule's
//! *subject*: the table, schema or field with which the rule starts. The connectors parse and validate the rest.

use std::collections::BTreeSet;

use towpath_rest::shell_word;
use towpath_types::{ConnectorConfig, copy};
use towpath_wire::v1::{ChangePipelineRequest, CreatePipelineRequest};

use crate::endpoint::Engine;
use crate::error::{Field, RequestError};
use crate::pipeline::Pipeline;
use crate::report::Finding;
use crate::tables::Table;

/// The settings whose rules name tables.
pub(crate) const TABLE_RULE_KEYS: [&str; 2] = [copy::WHERE, copy::EMBED];
/// Separates the names in the cast rule that stores a target schema.
const RENAME_SCHEMA: &str = "=rename-schema:";
/// The limit for all values of one option, which is also the connectors' limit for a setting.
pub(crate) const MAX_RULE_BYTES: usize = 64 << 10;
pub(crate) const QUOTES: [char; 3] = ['"', '\'', '`'];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RuleKind {
    Condition,
    TargetSchema,
    Embed,
}

/// What a request changes in the rules of one kind.
pub(crate) struct RuleEdit {
    kind: RuleKind,
    /// Rules in their stored form. They replace those with the same subject.
    added: Vec<String>,
    /// Subjects, or whole rules.
    removed: Vec<String>,
}

impl RuleKind {
    pub(crate) const ALL: [Self; 3] = [Self::Condition, Self::TargetSchema, Self::Embed];

    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Condition => copy::WHERE,
            Self::TargetSchema => copy::CASTS,
            Self::Embed => copy::EMBED,
        }
    }

    pub(crate) fn field(self) -> Field {
        Field(match self {
            Self::Condition => "conditions",
            Self::TargetSchema => "target_schemas",
            Self::Embed => "embeds",
        })
    }

    pub(crate) fn form(self) -> &'static str {
        match self {
            Self::Condition => "TABLE: CONDITION, as in \"articles: status = 'published'\"",
            Self::TargetSchema => "SOURCE=TARGET, with names of letters, digits, `_`, `-` and `$`",
            Self::Embed => "TABLE.FIELD: JOINS, as in 'articles.author: authors(name) ON author_id=id'",
        }
    }

    pub(crate) fn rules(self, config: &ConnectorConfig) -> BTreeSet<&str> {
        let entries = self.entries(config.get(self.key()).unwrap_or_default());
        entries.into_iter().filter(|entry| self.is_rule(entry)).collect()
    }

    /// Describes a connector's rules as the options that produce them.
    pub(crate) fn options(self, config: &ConnectorConfig) -> String {
        let option = |rule: &str| {
            let value = shell_word(&rule.replace(RENAME_SCHEMA, "="));
            format!("{} {value}", self.field())
        };
        let options: Vec<_> = self.rules(config).into_iter().map(option).collect();
        if options.is_empty() {
            return "none".to_owned();
        }
        format!("`{}`", options.join(" "))
    }

    /// Gives `wanted` the stored rules whose subjects it neither has nor removes, and returns them. `schema` is the
    /// default for a table's name.
    pub(crate) fn keep<'a>(
        self,
        wanted: &mut ConnectorConfig,
        stored: &'a ConnectorConfig,
        removed: &[String],
        schema: &str,
    ) -> Vec<&'a str> {
        let subject = |rule: &str| {
            let mut parts = self.subject(rule, &[]);
            if matches!((self, parts.len()), (Self::Condition, 1) | (Self::Embed, 2)) {
                parts.insert(0, schema);
            }
            parts.join(".")
        };
        let own = self.entries(wanted.get(self.key()).unwrap_or_default());
        let removed = removed.iter().flat_map(|value| self.entries(value));
        let named: BTreeSet<_> = removed
            .map(subject)
            .chain(own.iter().map(|rule| subject(rule)))
            .collect();

        let mut kept = self.entries(stored.get(self.key()).unwrap_or_default());
        kept.retain(|rule| !named.contains(&subject(rule)));
        if !kept.is_empty() {
            let setting = format!("{}; {}", kept.join("; "), own.join("; "));
            wanted.insert(self.key(), setting.trim_end_matches([';', ' ']));
        }
        kept
    }

    /// Whether `wanted` has other rules than `stored`, and lacks nothing else of their setting.
    pub(crate) fn is_replaced(self, wanted: &ConnectorConfig, stored: &ConnectorConfig) -> bool {
        let [new, old] =
            [wanted, stored].map(|config| self.entries(config.get(self.key()).unwrap_or_default()));
        self.rules(wanted) != self.rules(stored)
            && old.iter().all(|entry| self.is_rule(entry) || new.contains(entry))
    }

    /// Whether an entry of the setting is a rule of this kind. Target schemas share their setting with the other cast
    /// rules.
    pub(crate) fn is_rule(self, entry: &str) -> bool {
        self != Self::TargetSchema || entry.contains(RENAME_SCHEMA)
    }

    fn entries(self, setting: &str) -> Vec<&str> {
        let mut entries = match self {
            Self::TargetSchema => split_casts(setting),
            Self::Condition | Self::Embed => split(setting, &[';'], &QUOTES),
        };
        entries.retain(|entry| !entry.is_empty());
        entries
    }

    /// Returns the stored form of a rule, or `None` if it is malformed.
    fn parse(self, rule: &str) -> Option<String> {
        if self != Self::TargetSchema {
            return (split(rule, &[':'], &QUOTES).len() > 1).then(|| rule.to_owned());
        }
        let is_allowed = |c: char| c.is_alphanumeric() || "_-$".contains(c);
        let is_name = |name: &&str| !name.is_empty() && name.chars().all(is_allowed);
        let names = split(rule, &['='], &[]);
        (names.len() == 2 && names.iter().all(is_name)).then(|| names.join(RENAME_SCHEMA))
    }

    /// Returns the parts of a rule's subject. A table gets its schema if only one of `tables` has its name.
    pub(crate) fn subject<'a>(self, rule: &'a str, tables: &'a [Table]) -> Vec<&'a str> {
        let parts = split(split(rule, &[':', '='], &QUOTES)[0], &['.'], &QUOTES);
        let mut parts: Vec<_> = parts
            .into_iter()
            .map(|part| part.trim_matches(['"', '`']))
            .collect();
        if matches!((self, parts.len()), (Self::Condition, 1) | (Self::Embed, 2))
            && let [table] = tables
                .iter()
                .filter(|table| table.name == parts[0])
                .collect::<Vec<_>>()[..]
        {
            parts.insert(0, &table.schema);
        }
        parts
    }

    fn applies_to(self, config: &ConnectorConfig) -> bool {
        match self {
            Self::Condition => !config.contains_key(copy::SOURCE),
            Self::TargetSchema => config.contains_key(copy::SOURCE),
            Self::Embed => Engine::from_sink(config).is_some_and(Engine::is_search),
        }
    }
}

impl RuleEdit {
    pub(crate) fn from_creation(
        pipeline: &Pipeline,
        request: &CreatePipelineRequest,
    ) -> Result<Vec<Self>, RequestError> {
        let added = [&request.conditions, &request.target_schemas, &request.embeds];
        let kinds = RuleKind::ALL.into_iter().zip(added);
        kinds
            .filter_map(|(kind, added)| Self::parse(pipeline, kind, added, &[]).transpose())
            .collect()
    }

    pub(crate) fn from_change(
        pipeline: &Pipeline,
        request: &ChangePipelineRequest,
    ) -> Result<Vec<Self>, RequestError> {
        let values = [
            (&request.conditions, &request.remove_conditions),
            (&request.target_schemas, &request.remove_target_schemas),
            (&request.embeds, &request.remove_embeds),
        ];
        let kinds = RuleKind::ALL.into_iter().zip(values);
        kinds
            .filter_map(|(kind, (added, removed))| Self::parse(pipeline, kind, added, removed).transpose())
            .collect()
    }

    fn parse(
        pipeline: &Pipeline,
        kind: RuleKind,
        added: &[String],
        removed: &[String],
    ) -> Result<Option<Self>, RequestError> {
        if added.is_empty() && removed.is_empty() {
            return Ok(None);
        }
        if !pipeline.is_ordered() {
            return Err(RequestError::RulesNeedOrdered(kind.field()));
        }
        if kind == RuleKind::Embed && !pipeline.sinks.iter().any(|sink| kind.applies_to(&sink.config)) {
            return Err(RequestError::NoSearchTarget);
        }
        if added.concat().len().max(removed.concat().len()) > MAX_RULE_BYTES {
            return Err(RequestError::LongRules(kind.field()));
        }
        // Reject an empty value, so that an unset shell variable does not lead to an unfiltered copy.
        if added.iter().any(|value| kind.entries(value).is_empty()) {
            return Err(RequestError::RuleForm(kind));
        }

        let mut subjects = BTreeSet::new();
        let mut rules = Vec::new();
        for rule in added.iter().flat_map(|value| kind.entries(value)) {
            rules.push(kind.parse(rule).ok_or(RequestError::RuleForm(kind))?);
            let subject = kind.subject(rule, &[]);
            if let Some(repeated) = subjects.replace(subject) {
                return Err(RequestError::RepeatedRule(repeated.join("."), kind.field()));
            }
        }

        let removed = removed.iter().flat_map(|value| kind.entries(value));
        Ok(Some(Self {
            kind,
            added: rules,
            removed: removed.map(str::to_owned).collect(),
        }))
    }

    /// Edits the connectors, given the tables that they copy so far. Warns of removals that match no rule.
    pub(crate) fn apply(&self, pipeline: &mut Pipeline, tables: &[Table]) {
        let kind = self.kind;
        let edited = self.added.iter().chain(&self.removed);
        let subjects: BTreeSet<_> = edited.map(|rule| kind.subject(rule, tables)).collect();
        let mut unmatched: BTreeSet<_> = self
            .removed
            .iter()
            .map(|rule| kind.subject(rule, tables).join("."))
            .collect();

        let connectors = pipeline.sinks.iter_mut().chain([&mut pipeline.source]);
        for connector in connectors.filter(|connector| kind.applies_to(&connector.config)) {
            let mut entries = kind.entries(connector.config.get(kind.key()).unwrap_or_default());
            let before: BTreeSet<_> = entries.iter().copied().collect();
            let is_edited =
                |entry: &mut &str| kind.is_rule(entry) && subjects.contains(&kind.subject(entry, tables));
            for rule in entries.extract_if(.., is_edited) {
                unmatched.remove(&kind.subject(rule, tables).join("."));
            }

            entries.extend(self.added.iter().map(String::as_str));
            let setting = entries.join(if kind == RuleKind::TargetSchema { "," } else { "; " });
            if entries.is_empty() {
                connector.config.remove(kind.key());
            } else if before != entries.into_iter().collect::<BTreeSet<_>>() {
                connector.config.insert(kind.key(), setting);
            }
        }

        let field = kind.field();
        let warning =
            |subject| Finding::general(format!("there is no `{field}` for \"{subject}\" to remove"));
        pipeline.warnings.extend(unmatched.into_iter().map(warning));
    }
}

/// Splits cast rules at the commas outside quoted names and parentheses, as in `decimal(P,S)`.
pub(crate) fn split_casts(list: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_enclosed = false;
    let rules = list.split(move |character| {
        match character {
            '"' => is_quoted = !is_quoted,
            '(' | ')' if !is_quoted => is_enclosed = character == '(',
            _ => {}
        }
        character == ',' && !is_quoted && !is_enclosed
    });
    rules.map(str::trim).filter(|rule| !rule.is_empty()).collect()
}

/// Splits at the separators outside quotes, and trims the parts.
pub(crate) fn split<'a>(text: &'a str, separators: &[char], quotes: &[char]) -> Vec<&'a str> {
    let mut open = None;
    let parts = text.split(|character: char| {
        if open == Some(character) {
            open = None;
        } else if open.is_none() && quotes.contains(&character) {
            open = Some(character);
        }
        open.is_none() && separators.contains(&character)
    });
    parts.map(str::trim).collect()
}
