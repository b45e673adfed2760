//! Changes a stored pipeline: adds and removes tables and rules, or switches its format.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_types::secrets::is_secret;
use towpath_types::{ConnectorConfig, references};
use towpath_wire::v1::{ChangePipelineRequest, PipelinePlan};

use crate::check::Checker;
use crate::cluster::{Cluster, ClusterError, Step, StoredConnectors};
use crate::columns::{self, ColumnEdit, ColumnRule};
use crate::endpoint::database_on_source;
use crate::error::{Field, RequestError};
use crate::glob::{self, Glob};
use crate::members::Members;
use crate::pipeline::{Connector, Pipeline};
use crate::repeat::{self, Patches};
use crate::report::{Action, Code, Finding, Report, listed};
use crate::request::warn_of_idle;
use crate::shaping::{RuleEdit, RuleKind, TABLE_RULE_KEYS};
use crate::tables::{EXCLUDE_LIST, FILTERS, INCLUDE_LIST, Implied, Selection, Table};
use crate::{derived, removed, searchable, switch};

const ADD: Field = Field("add_tables");
const REMOVE: Field = Field("remove_tables");

/// A change of the source's filters.
struct Edit {
    added: Vec<Glob>,
    removed: Vec<Glob>,
    selection: Selection,
}

/// The changes of a request, other than a switch of the format.
struct Changes {
    tables: Option<Edit>,
    rules: Vec<RuleEdit>,
    columns: ColumnEdit,
    adopts_copies: bool,
}

/// Checks the change, and stores it unless it is a dry run. The caller must be an editor of all members.
///
/// # Errors
/// If the cluster is unavailable, or a connector cannot be updated. Failed checks are in the plan.
pub async fn change(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    members: &Members,
    request: &ChangePipelineRequest,
) -> Result<PipelinePlan, ClusterError> {
    let parsed = Pipeline::from_stored(members, stored).and_then(|pipeline| {
        let changes = Changes {
            rules: RuleEdit::from_change(&pipeline, request)?,
            columns: ColumnEdit::from_change(request, pipeline.is_ordered())?,
            tables: Edit::parse(&pipeline, request)?,
            adopts_copies: request.adopt,
        };
        if changes.tables.is_none() && !changes.has_rules() && !request.ordered {
            return Err(RequestError::NoChange.into());
        }
        Ok((changes, pipeline))
    });
    let (changes, mut pipeline) = match parsed {
        Ok(parsed) => parsed,
        Err(finding) => return Ok(Report::refusal(finding)),
    };

    let mut report = Report::default();
    report.hide_secrets(&pipeline);

    let outcome = Box::pin(async {
        if changes.tables.is_some() || changes.has_rules() {
            let mut checker = Checker::new(cluster, stored, &mut report);
            let before = changes.plan(cluster, stored, &mut checker, &mut pipeline).await?;
            if let Some(edit) = &changes.tables {
                edit.report(&pipeline, &before, &mut report);
            }
            removed::warn_of_documents(&pipeline, &before, &mut report);
        } else if switch::is_needed(&pipeline) {
            switch::plan(cluster, stored, &mut pipeline, &mut report).await?;
        }
        warn_of_idle(cluster, stored, &pipeline, &mut report).await?;
        if report.is_valid() && !request.dry_run {
            store(cluster, stored, &pipeline).await?;
        }
        Ok(())
    })
    .await;

    for warning in pipeline.warnings.drain(..) {
        report.warning(warning);
    }
    if changes.has_rules() || has_table_rules(&pipeline) {
        report.restate(&pipeline);
    }

    for connector in pipeline.connectors() {
        let action = if patch(connector, stored).is_empty() {
            Action::Keep
        } else {
            Action::Update
        };
        report.list(connector, action, may_be_secret);
    }

    report.finish(outcome)
}

/// Checks the patches of a repeated request, and returns the notes that describe them. `before` has its logins.
pub(crate) async fn check_patches(
    cluster: &dyn Cluster,
    before: &StoredConnectors,
    patches: &Patches,
    requested: &Pipeline,
    report: &mut Report,
) -> Result<Vec<Finding>, ClusterError> {
    let source = &requested.source.name;
    let after = repeat::patched(before, patches);
    let Some((mut old, mut new)) = Pipeline::find(source, before).zip(Pipeline::find(source, &after)) else {
        let finding =
            Finding::general("the tables and rules cannot be changed, because the pipeline has no sink");
        report.error(finding.with_fix("first add a target with the earlier options"));
        return Ok(Vec::new());
    };
    for sink in &new.sinks {
        cluster.require_editor(&sink.name)?;
    }
    report.hide_secrets(&new);
    new.included.clone_from(&requested.included);
    new.excluded.clone_from(&requested.excluded);

    let keys: Vec<_> = patches.values().flat_map(ConnectorConfig::keys).collect();
    let mut checker = Checker::new(cluster, before, report);
    let baseline = checker.read_baseline(&mut old).await?;
    if keys.iter().any(|key| FILTERS.contains(key)) {
        checker.check_addition(&mut new, &baseline).await?;
        if !were_selected(checker.tables(), &cluster.revisions(source).await?, new.implied()) {
            checker.refuse_earlier_copies(
                "drop or rename that table in the target, or omit it with `--exclude-tables`",
            );
        }
    } else {
        checker.check_rules(&mut new, &baseline).await?;
    }

    removed::warn_of_documents(&new, &baseline.tables, report);
    Ok(describe_patches(&keys, &baseline.tables, report))
}

fn describe_patches(keys: &[&str], before: &[Table], report: &Report) -> Vec<Finding> {
    let mut notes = Vec::new();
    if keys.iter().any(|key| FILTERS.contains(key)) {
        let added = report.tables.iter().filter(|table| !before.contains(table));
        let added: Vec<_> = added.map(Table::to_string).collect();
        let omitted: Vec<_> = removed::tables(before, report)
            .into_iter()
            .map(Table::to_string)
            .collect();

        let mut parts = vec!["Changed the selected tables".to_owned()];
        parts.extend((!added.is_empty()).then(|| format!("added {}", listed(&added))));
        parts.extend(
            (!omitted.is_empty()).then(|| format!("omitted {}, whose copies stay", listed(&omitted))),
        );
        notes.push(parts.join("; "));
    }

    for kind in RuleKind::ALL
        .into_iter()
        .filter(|kind| keys.contains(&kind.key()))
    {
        notes.push(format!("Changed the rules of `{}`", kind.field()));
    }
    if keys.iter().any(|key| columns::is_rule_key(key)) {
        notes.push("Changed the rules of `--exclude-columns` and `--mask`".to_owned());
    }

    let finding = |note| Finding::general(note).with_code(Code::Changed);
    notes.into_iter().map(finding).collect()
}

/// Reports each MySQL target whose database the source would read.
pub(crate) fn report_own_target(pipeline: &Pipeline, report: &mut Report) {
    let Some(selection) = pipeline.selection().filter(|_| pipeline.from.is_mysql()) else {
        return;
    };
    for sink in &pipeline.sinks {
        if let Some(database) = database_on_source(&pipeline.source.config, &sink.config)
            && selection.reaches(&database)
        {
            let message = format!("its target database \"{database}\" would be copied onto itself");
            report.error(Finding::new(&sink.name, message).with_fix("use globs that do not match it"));
        }
    }
}

impl Changes {
    fn has_rules(&self) -> bool {
        !self.rules.is_empty() || !self.columns.is_empty()
    }

    /// Edits and checks the pipeline, and returns the tables that it had before. Tables and rules change together, so
    /// that an added table is never loaded without its rules.
    async fn plan(
        &self,
        cluster: &dyn Cluster,
        stored: &StoredConnectors,
        checker: &mut Checker<'_>,
        pipeline: &mut Pipeline,
    ) -> Result<Vec<Table>, ClusterError> {
        let baseline = checker.read_baseline(pipeline).await?;

        for rule in &self.rules {
            rule.apply(pipeline, &baseline.tables);
        }
        let columns = ColumnRule::all(&pipeline.source.config);
        pipeline
            .warnings
            .extend(self.columns.unmatched_removals(&columns));
        self.columns.apply(columns, &mut pipeline.source.config);

        if let Some(edit) = &self.tables {
            pipeline.select(&edit.selection);
        }
        let added = self.tables.as_ref().map_or(&[][..], |edit| &edit.added);
        let has_derived_tables = derived::follow_rules(pipeline, stored, added);
        searchable::follow_change(pipeline, stored);

        if has_derived_tables || !added.is_empty() {
            checker.check_addition(pipeline, &baseline).await?;
            let revisions = cluster.revisions(&pipeline.source.name).await?;
            if !self.adopts_copies && !were_selected(checker.tables(), &revisions, pipeline.implied()) {
                checker.refuse_earlier_copies("add `--adopt` to overwrite that copy, or drop it first");
            }
        } else if self.has_rules() || has_table_rules(pipeline) {
            checker.check_rules(pipeline, &baseline).await?;
        } else {
            checker.check_removal(pipeline).await?;
        }

        Ok(baseline.tables)
    }
}

/// Whether each table is selected by one of the source's revisions. If so, the table's copy belongs to this pipeline.
fn were_selected(tables: &[Table], revisions: &[Arc<ConnectorConfig>], implied: Implied) -> bool {
    let selections: Vec<_> = revisions
        .iter()
        .filter_map(|config| Selection::from_source(config, implied))
        .collect();
    let mut tables = tables.iter().map(Glob::from_table);
    tables.all(|table| selections.iter().any(|selection| selection.may_select(&table)))
}

/// Whether the pipeline has rules that removing a table can break.
fn has_table_rules(pipeline: &Pipeline) -> bool {
    let mut keys = pipeline
        .connectors()
        .flat_map(|connector| connector.config.keys());
    keys.any(|key| TABLE_RULE_KEYS.contains(&key))
}

impl Edit {
    /// Returns `None` for a request that changes no tables.
    fn parse(pipeline: &Pipeline, request: &ChangePipelineRequest) -> Result<Option<Self>, Finding> {
        if request.add_tables.is_empty() && request.remove_tables.is_empty() {
            return Ok(None);
        }
        if request.ordered && switch::is_needed(pipeline) {
            return Err(RequestError::TablesWithSwitch.into());
        }

        let name = &pipeline.name;
        let source = &pipeline.source.name;
        if pipeline
            .sinks
            .iter()
            .any(|sink| sink.config.is_ordered_copy() != pipeline.is_ordered())
        {
            let finding = Finding::general("the pipeline's switch to `--ordered` is not complete");
            let fix = format!("first run `kcctl patch pipeline {name} --ordered`");
            return Err(finding.with_code(Code::OtherFormat).with_fix(fix));
        }

        let mut selection = pipeline.selection().ok_or_else(|| {
            let fix =
                format!("edit `{INCLUDE_LIST}` or `{EXCLUDE_LIST}` with `kcctl patch connector {source}`");
            Finding::new(
                source,
                "its table filters were written by hand, so globs cannot change them",
            )
            .with_fix(fix)
        })?;

        let schema = pipeline.default_schema();
        let added = glob::parse_lists(&request.add_tables, schema.as_deref(), ADD)?;
        let removed = glob::parse_lists(&request.remove_tables, schema.as_deref(), REMOVE)?;

        added.iter().for_each(|glob| selection.add(glob));
        for glob in &removed {
            selection.remove(glob);
            selection.check_size(REMOVE)?;
        }

        if selection.is_empty() {
            let finding = Finding::general("no table would remain, but a pipeline needs at least one");
            let fix = format!("to stop copying, run `kcctl delete pipeline {name}`");
            return Err(finding.with_code(Code::NoTable).with_key(REMOVE.0).with_fix(fix));
        }

        Ok(Some(Self {
            added,
            removed,
            selection,
        }))
    }

    fn report(&self, pipeline: &Pipeline, before: &[Table], report: &mut Report) {
        report_own_target(pipeline, report);
        // Without any table, the source has not been checked.
        if !report.tables.is_empty() {
            self.report_unmatched(before, report);
            self.report_unrequested(before, report);
        }
    }

    /// Reports tables that a removal would start to copy. Once their parent is removed, PostgreSQL's partitions are
    /// selected by their own names.
    fn report_unrequested(&self, before: &[Table], report: &mut Report) {
        let before: BTreeSet<_> = before.iter().collect();
        let is_requested = |table: &Glob| self.added.iter().any(|glob| glob.covers(table));
        let new = report
            .tables
            .iter()
            .filter(|table| !before.contains(table) && !is_requested(&Glob::from_table(table)));
        let new: Vec<_> = new.map(Table::to_string).collect();

        if !new.is_empty() && !self.removed.is_empty() {
            let message = format!("the change would start to copy {}", listed(&new));
            let fix = "remove a partitioned table together with its partitions, as in `events,events_*`";
            report.error(Finding::general(message).with_key(REMOVE.0).with_fix(fix));
        }
    }

    /// Reports globs that match no table. Some of these findings are only warnings, because a wildcard may be meant for
    /// future tables, and a removal may be repeated.
    fn report_unmatched(&self, before: &[Table], report: &mut Report) {
        let tables: Vec<_> = report.tables.iter().chain(before).map(Glob::from_table).collect();
        let is_unmatched = |glob: &&Glob| !tables.iter().any(|table| glob.covers(table));
        let added: Vec<_> = self
            .added
            .iter()
            .filter(is_unmatched)
            .map(Glob::to_string)
            .collect();

        let narrows_added = |glob: &Glob| self.added.iter().any(|added| added.may_overlap(glob));
        let removed = self
            .removed
            .iter()
            .filter(is_unmatched)
            .filter(|glob| !narrows_added(glob));
        let removed: Vec<_> = removed.map(Glob::to_string).collect();

        if !added.is_empty() {
            let message = format!(
                "no table matches {}; check the spelling, the case and the user's privileges",
                listed(&added)
            );
            let finding = Finding::general(message).with_code(Code::NoTable).with_key(ADD.0);
            if added.len() == self.added.len() || self.added.iter().filter(is_unmatched).any(Glob::is_name) {
                report.error(finding);
            } else {
                report.warning(finding);
            }
        }

        if !removed.is_empty() {
            let message = format!("no table of the pipeline matches {}", listed(&removed));
            report.warning(
                Finding::general(message)
                    .with_code(Code::NoTable)
                    .with_key(REMOVE.0),
            );
        }
    }
}

async fn store(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    pipeline: &Pipeline,
) -> Result<(), ClusterError> {
    let mut is_partial = false;
    // Update the sinks first, because rolling a sink back is harmless until the source has switched too.
    for connector in pipeline.sinks.iter().chain([&pipeline.source]) {
        let patch = patch(connector, stored);
        if patch.is_empty() {
            continue;
        }
        if let Err(mut error) = cluster.apply(&connector.name, Step::Patch(patch)).await {
            if is_partial && stored[&pipeline.source.name].config.is_ordered_copy() {
                error.message = format!("only some connectors were updated, so repeat the change: {error}");
            } else if is_partial {
                error.message = format!(
                    "the switch is not complete, and the copy is not updated until you repeat \
                     `kcctl patch pipeline {} --ordered`: {error}",
                    pipeline.name
                );
            }
            return Err(error);
        }
        is_partial = true;
    }

    Ok(())
}

/// Returns only the changed keys, so that storing them does not undo a concurrent change of other keys.
fn patch(connector: &Connector, stored: &StoredConnectors) -> ConnectorConfig {
    let (before, after) = (&stored[&connector.name].config, &connector.config);
    let changed = before
        .keys()
        .chain(after.keys())
        .filter(|key| before.get(key) != after.get(key));
    let mut patch = ConnectorConfig::new();
    patch.extend(changed.map(|key| (key.to_owned(), after.get(key).map(str::to_owned))));
    patch
}

/// Whether a stored setting may be secret. The caller has not sent the stored values, so the widest test applies.
fn may_be_secret(key: &str, value: &str) -> bool {
    is_secret(key, value) && !references::is_reference(value) && ![INCLUDE_LIST, EXCLUDE_LIST].contains(&key)
}
