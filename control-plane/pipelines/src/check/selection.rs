//! Reports the schemas that a request's globs omit, and the globs that match no table.

use std::collections::BTreeSet;

use towpath_types::debezium::topics::UNIQUE;

use super::{Checker, Stage};
use crate::error::Field;
use crate::glob::Glob;
use crate::pipeline::Pipeline;
use crate::report::{Code, Finding, listed};
use crate::tables::{EXCLUDE_LIST, INCLUDE_LIST, Selection, Table};
use crate::validation::Validation;

/// A source lists at most this many captured tables, and as many omitted ones.
const MAX_OMITTED: usize = 20_000;
/// The prefix of the schemas in which ordered sinks keep their state.
const SINK_SCHEMAS: &str = "_towpath_";
const EXCLUDED: Field = Field("exclude_tables");
const FUTURE_TABLES: &str = "for a table that will be created later, or that the source's user cannot see, use a wildcard, as in 'drafts*'";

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
                let mut message = format!(
                    "only the schema public is copied, without the tables in {}; `--tables '*.*'` copies all schemas",
                    listed(&Vec::from_iter(schemas))
                );
                // The next start of `towpath replicate` would undo a patch.
                if !self.cluster.is_command_line() {
                    let name = &pipeline.name;
                    message +=
                        &format!(", and `kcctl patch pipeline {name} --add-tables '*.*'` adds them later");
                }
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

        if omitted_globs.len().max(self.report.tables.len()) < MAX_OMITTED {
            self.check_globs(pipeline, infos, &omitted_globs);
        }
    }

    /// Reports the globs that match no table. Only a new name is an error, because a wildcard may be meant for future
    /// tables, and a stored name's table may have been dropped.
    fn check_globs(&mut self, pipeline: &Pipeline, infos: &Validation, omitted: &[Glob]) {
        let stored = self.stored.get(&pipeline.source.name);
        let stored = stored.and_then(|source| Selection::from_source(&source.config, pipeline.implied()));
        let (known, known_exclusions) =
            stored.map_or_else(Default::default, |old| (old.globs(), old.exclusions()));
        let is_unmatched = |glob: &&Glob| !omitted.iter().any(|table| glob.covers(table));

        // A source lists the omitted tables only if it can load added ones. Workers without this key never list them.
        let lists_omitted = !omitted.is_empty() || (pipeline.loads_added_tables() && infos.defines(UNIQUE));
        let (misspelled, others): (Vec<_>, Vec<_>) = pipeline
            .excluded
            .iter()
            .filter(is_unmatched)
            .partition(|glob| lists_omitted && glob.is_name() && !known_exclusions.contains(glob));
        if !misspelled.is_empty() {
            self.report
                .error(unmatched(EXCLUDED, &misspelled).with_fix(FUTURE_TABLES));
        }
        if !others.is_empty() {
            self.report.warning(unmatched(EXCLUDED, &others));
        }

        // Require the source's warning too, because neither list has the partitions of a captured table.
        if infos.warnings.iter().any(|warning| warning.key == INCLUDE_LIST) {
            let captured: Vec<_> = self.report.tables.iter().map(Glob::from_table).collect();
            let is_new_name =
                |glob: &&Glob| glob.is_name() && !known.contains(glob) && !captured.contains(glob);
            let misspelled: Vec<_> = pipeline
                .included
                .iter()
                .filter(is_new_name)
                .filter(is_unmatched)
                .collect();
            if !misspelled.is_empty() {
                self.report
                    .error(unmatched(Field("tables"), &misspelled).with_fix(FUTURE_TABLES));
            }
        }
    }
}

fn unmatched(field: Field, globs: &[&Glob]) -> Finding {
    let names = listed(&Vec::from_iter(globs.iter().map(ToString::to_string)));
    let message = format!("`{field}`: no table matches {names}; check the spelling, the case and the schema");
    Finding::general(message)
        .with_code(Code::NoTable)
        .with_key(field.0)
}
