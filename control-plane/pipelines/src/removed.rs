//! Tells the user that a removed table's documents stay searchable, and how to delete them. That concerns only
//! a topic per table, because an ordered copy removes the aliases itself.

use towpath_rest::shell_word;
use towpath_types::ConnectorConfig;

use crate::endpoint::Engine;
use crate::pipeline::Pipeline;
use crate::report::{Code, Finding, Report, listed};
use crate::tables::Table;

/// Returns the tables that the checked source no longer has.
pub(crate) fn tables<'a>(before: &'a [Table], report: &Report) -> Vec<&'a Table> {
    // Without any table, the source has not been checked.
    let is_removed = |table: &&Table| !report.tables.is_empty() && !report.tables.contains(table);
    before.iter().filter(is_removed).collect()
}

pub(crate) fn warn_of_documents(pipeline: &Pipeline, before: &[Table], report: &mut Report) {
    let is_search = |sink: &ConnectorConfig| Engine::from_sink(sink).is_some_and(Engine::is_search);
    let sinks: Vec<_> = pipeline
        .sinks
        .iter()
        .filter(|sink| is_search(&sink.config))
        .collect();
    let removed = tables(before, report);
    if pipeline.is_ordered() || removed.is_empty() || !report.is_valid() {
        return;
    }

    for sink in sinks {
        let names = listed(&Vec::from_iter(removed.iter().map(ToString::to_string)));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let indexes: Option<Vec<_>> = removed.iter().map(|table| pipeline.target_of(table)).collect();
        let indexes = indexes.filter(|names| names.concat().chars().all(is_plain));

        // Omit a URL with a login, which only a handwritten configuration has.
        let server = sink.config.get("connection.url").filter(|url| !url.contains('@'));
        let url = format!(
            "{}/{}/_delete_by_query?q=*&refresh",
            server.unwrap_or("SERVER").trim_end_matches('/'),
            indexes.map_or_else(|| "INDEX".to_owned(), |names| names.join(","))
        );
        let finding = Finding::new(&sink.name, format!("the documents of {names} stay searchable"));
        let fix = format!("to delete them, run `curl -X POST {}`", shell_word(&url));
        report.warning(finding.with_code(Code::StillSearchable).with_fix(fix));
    }
}
