//! Reports the schemas that a request's globs omit, and the globs that match no table.

use std::collections::BTreeSet;

use super::{Checker, Stage};
use crate::glob::Glob;
use crate::pipeline::Pipeline;
use crate::report::{Code, Finding, listed};
use crate::tables::{EXCLUDE_LIST, INCLUDE_LIST, Table};
use crate::validation::Validation;

/// A source lists at most this many omitted tables.
const MAX_OMITTED: usize = 20_000;
/// The prefix of the schemas in which ordered sinks keep their state.
const SINK_SCHEMAS: &str = "_towpath_";

impl Checker<'_> {
    pub(super) fn check_selection(&mut self, pipeline: &Pipeline, infos: &Validation) {
        let name = &pipeline.source.name;
        let omitted: Vec<_> = infos
            .recommended(EXCLUDE_LIST)
            .iter()
            .map(|name| Table::parse(name))
            .collect();
        let omitted_globs: Vec<_> = omitted.iter().map(Glob::from_table).collect();
        let excluded = &pipeline.excluded;

        if self.stage == Stage::New && pipeline.has_default_tables && !pipeline.from.is_mysql() {
            let mut schemas = BTreeSet::from_iter(omitted.into_iter().map(|table| table.schema));
            schemas.retain(|schema| {
                let is_excluded = excluded
                    .iter()
                    .any(|glob| glob.covers(&Glob::whole_schema(schema)));
                schema != "public" && !schema.starts_with(SINK_SCHEMAS) && !is_excluded
            });
            if !schemas.is_empty() {
                let message = format!(
                    "only the schema public is copied, without the tables in {}; `--tables '*.*'` copies all \
                     schemas, and `kcctl patch pipeline {} --add-tables '*.*'` adds them later",
                    listed(&Vec::from_iter(schemas)),
                    pipeline.name
                );
                self.report.warning(
                    Finding::general(message)
                        .with_code(Code::OmittedSchemas)
                        .with_key("tables"),
                );
            }
        }

        if infos.recommended(INCLUDE_LIST).is_empty() {
            if self.report.is_valid() {
                let globs = pipeline
                    .selection()
                    .map(|selection| listed(&selection.included()));
                let globs = globs.unwrap_or_else(|| "the filters".to_owned());
                let advice = if self.stored.contains_key(name) {
                    ", but a pipeline needs at least one; check the globs and the user's privileges"
                } else {
                    "; check the database in `--from`, the user's privileges, and `--tables`, which has \
                     case-sensitive globs such as `orders_*`"
                };
                let finding = Finding::new(name, format!("no table matches {globs}{advice}"));
                self.report
                    .error(finding.with_code(Code::NoTable).with_key(INCLUDE_LIST));
            }
            return;
        }

        let is_unmatched = |glob: &&Glob| !omitted_globs.iter().any(|table| glob.covers(table));
        let unmatched: Vec<_> = excluded
            .iter()
            .filter(is_unmatched)
            .map(Glob::to_string)
            .collect();
        if !unmatched.is_empty() && omitted_globs.len() < MAX_OMITTED {
            let message = format!(
                "`--exclude-tables`: no table matches {}; check the spelling, the case and the schema",
                listed(&unmatched)
            );
            self.report.warning(
                Finding::general(message)
                    .with_code(Code::NoTable)
                    .with_key("exclude_tables"),
            );
        }
    }
}
