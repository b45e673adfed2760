//! Reports the column rules that have no effect, and the copied columns that are named like secrets.

use towpath_rest::shell_word;
use towpath_types::debezium::causes::NO_COLUMN;

use super::{Checker, Stage};
use crate::columns::{self, ColumnRule, TRUNCATE_PREFIX};
use crate::glob::ColumnGlob;
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding, listed};
use crate::searchable;
use crate::tables::{EXCLUDE_LIST, Table};
use crate::validation::Validation;

impl Checker<'_> {
    pub(super) fn check_columns(&mut self, pipeline: &Pipeline, infos: &mut Validation) {
        let source = &pipeline.source;
        let Some(preparation) = &infos.preparation else {
            return;
        };
        self.check_secrets(&pipeline.sinks, &preparation.secret_columns);

        let rules = ColumnRule::all(&source.config);
        let expressions = &preparation.unmatched_column_rules;
        let unmatched: Vec<_> = rules
            .iter()
            .filter(|rule| expressions.contains(&rule.glob.expression()))
            .collect();
        let omitted = Vec::from_iter(
            infos
                .recommended(EXCLUDE_LIST)
                .iter()
                .map(|name| Table::parse(name)),
        );
        self.report_unmatched_rules(source, &unmatched, &omitted);

        // Keep the source's own warnings only if they also concern handwritten expressions.
        if unmatched.len() == expressions.len() {
            infos.remove_warnings_with_cause(NO_COLUMN);
        }

        // The source's other warnings at a truncation's key name columns whose values it leaves whole.
        let stored = self.stored_column_rules(source);
        let truncations = rules.iter().filter(|rule| rule.key.starts_with(TRUNCATE_PREFIX));
        for rule in truncations.filter(|rule| !stored.contains(rule)) {
            for warning in infos.warnings.extract_if(.., |warning| warning.key == rule.key) {
                let message = format!("`{}`: {}", rule.field(), warning.message);
                self.report
                    .error(Finding::general(message).with_key(rule.field().0));
            }
        }
    }

    pub(super) fn changes_columns(&self, source: &Connector) -> bool {
        let rules = ColumnRule::all(&source.config);
        let stored = self.stored_column_rules(source);
        rules.len() != stored.len() || rules.iter().any(|rule| !stored.contains(rule))
    }

    fn stored_column_rules(&self, source: &Connector) -> Vec<ColumnRule> {
        let stored = self.stored.get(&source.name);
        stored.map_or_else(Vec::new, |stored| ColumnRule::all(&stored.config))
    }

    /// Reports an error for each new rule without a wildcard in its table's name, and a warning for the others.
    fn report_unmatched_rules(&mut self, source: &Connector, unmatched: &[&ColumnRule], omitted: &[Table]) {
        let stored = self.stored_column_rules(source);
        for rule in unmatched {
            let is_new = !stored.contains(rule);
            let has_table = |tables: &[Table]| tables.iter().any(|table| rule.glob.matches_table(table));
            if !is_new && has_table(omitted) && !has_table(&self.report.tables) {
                continue;
            }

            let fix = match (is_new, rule.glob.names_table()) {
                (true, true) => {
                    "check the spelling and the case, or omit the rule if the column was dropped; for a column that will \
                     be added later, put a wildcard into the table's name, as in 'users*.ssn'"
                        .to_owned()
                }
                (_, false) => {
                    "check the spelling and the case, unless the column will be added later".to_owned()
                }
                (false, true) => format!(
                    "if the column was renamed, add a rule for its new name; then remove this one with `{}`",
                    rule.removal()
                ),
            };
            let finding = Finding::general(format!(
                "`{}` matches no column of the copied tables",
                rule.option()
            ))
            .with_code(Code::NoColumn)
            .with_key(rule.field().0)
            .with_fix(fix);
            if is_new && rule.glob.names_table() {
                self.report.error(finding);
            } else {
                self.report.warning(finding);
            }
        }
    }

    /// Refuses the secrets that would become searchable, because a search engine is often open to more people than the
    /// database. Warns of the others.
    fn check_secrets(&mut self, sinks: &[Connector], secrets: &[String]) {
        let is_loaded =
            |sink: &&Connector| self.stage != Stage::Existing || !self.stored.contains_key(&sink.name);
        let is_indexed = |name: &String| {
            let table = Table::parse(name.rsplit_once('.').unwrap_or_default().0);
            let mut loaded = sinks.iter().filter(is_loaded);
            loaded.any(|sink| searchable::indexes(&sink.config, &table))
        };
        let new = secrets.iter().filter(|name| !self.known_secrets.contains(name));
        let (indexed, others): (Vec<_>, Vec<_>) = new.cloned().partition(is_indexed);

        if !indexed.is_empty() {
            self.report
                .error(secrets_finding("searches would find", &indexed));
        }
        if !others.is_empty() {
            self.report.warning(secrets_finding("the copy gets", &others));
        }
    }
}

fn secrets_finding(consequence: &str, names: &[String]) -> Finding {
    let globs = names.iter().filter_map(|name| ColumnGlob::from_name(name));
    let globs = Vec::from_iter(globs.map(|glob| glob.to_string())).join(",");
    let message = format!(
        "{consequence} columns that are named like secrets: {}",
        listed(names)
    );
    let fix = format!(
        "to omit them, add `{} {}`; to copy them, add `--mask {}`",
        columns::EXCLUDE,
        shell_word(&globs),
        shell_word(&format!("{globs}=none"))
    );
    Finding::general(message)
        .with_code(Code::SecretColumns)
        .with_key(columns::EXCLUDE.0)
        .with_fix(fix)
}
