//! `describe plugin`.

use clap::Args;
use serde_json::{Map, Value};
use towpath_java_regex::SearchPattern;

use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::style::Style;
use crate::table::Pairs;
use crate::version::{Feature, Version, require};

const PLUGIN_KEYS: Feature = Feature::new("This command", Version::new(3, 2));

/// A configuration key of a plugin, as the server describes it.
type Key = Map<String, Value>;

#[derive(Debug, Args)]
pub(crate) struct DescribePluginArgs {
    /// Class or short name of the plugin
    #[arg(value_name = "PLUGIN NAME")]
    pub(crate) name: String,
    /// Only keys whose name or documentation matches a regular expression
    #[arg(long, value_name = "REGEX", value_parser = SearchPattern::compile, conflicts_with_all = ["search_name", "search_description"])]
    pub(crate) search: Option<SearchPattern>,
    /// Only keys whose name matches a regular expression; prefix it with (?i) to ignore case
    #[arg(long, value_name = "REGEX", value_parser = SearchPattern::compile, conflicts_with = "search_description")]
    pub(crate) search_name: Option<SearchPattern>,
    /// Only keys whose documentation matches a regular expression
    #[arg(long, value_name = "REGEX", value_parser = SearchPattern::compile)]
    pub(crate) search_description: Option<SearchPattern>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// A search pattern and the fields it applies to.
struct Search<'a> {
    pattern: &'a SearchPattern,
    names: bool,
    documentation: bool,
}

pub(super) async fn describe(session: &Session<'_>, args: &DescribePluginArgs) -> Result<(), CommandError> {
    require(&session.cluster, PLUGIN_KEYS).await?;
    let mut keys = session.cluster.plugin_keys(&args.name).await?;
    let search = search(args);
    if let Some(search) = &search {
        keys.retain(|key| search.finds(key));
    }
    let format = args.output.format();
    if format != Format::Table {
        output::print(session.printer, format, &keys);
        return Ok(());
    }
    session.printer.line("");
    for key in &keys {
        session
            .printer
            .lines(&lines(key, search.as_ref(), session.printer.style()));
        session.printer.line("");
    }
    Ok(())
}

fn search(args: &DescribePluginArgs) -> Option<Search<'_>> {
    // The three options exclude each other.
    let patterns = [&args.search, &args.search_name, &args.search_description];
    Some(Search {
        pattern: patterns.into_iter().flatten().next()?,
        names: args.search_description.is_none(),
        documentation: args.search_name.is_none(),
    })
}

impl Search<'_> {
    fn finds(&self, key: &Key) -> bool {
        let matches = |member| self.pattern.is_found_in(&text(key, member));
        (self.names && matches("name")) || (self.documentation && matches("documentation"))
    }

    fn mark(&self, text: &str, style: Style) -> String {
        self.pattern
            .replacement(&style.found("$0"), &[])
            .and_then(|marked| self.pattern.replace_all(text, &marked, str::to_owned))
            .unwrap_or_else(|_| text.to_owned())
    }
}

fn lines(key: &Key, search: Option<&Search<'_>>, style: Style) -> Vec<String> {
    let marked = |member, searched: fn(&Search<'_>) -> bool| {
        let text = text(key, member);
        search
            .filter(|search| searched(search))
            .map_or_else(|| text.clone(), |search| search.mark(&text, style))
    };
    let mut pairs = Pairs::default();
    pairs
        .add("Name", marked("name", |search| search.names))
        .add("Type", text(key, "type"))
        .add("Required", text(key, "required"))
        .add("Default", text(key, "default_value"))
        .add(
            "Documentation",
            marked("documentation", |search| search.documentation),
        );
    pairs.lines(|name| style.heading(name))
}

fn text(key: &Key, member: &str) -> String {
    match key.get(member) {
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => "null".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> Key {
        let json = r#"{"name":"file","type":"STRING","required":false,"default_value":null,"documentation":"Where to"}"#;
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn search_option_has_java_syntax() {
        let command = DescribePluginArgs::augment_args(clap::Command::new("plugin"));
        let matches = command.try_get_matches_from(["plugin", "X", "--search", r"\Qere\E\hto"]);
        let args = clap::FromArgMatches::from_arg_matches(&matches.unwrap()).unwrap();
        assert!(search(&args).unwrap().finds(&key()));
    }

    #[test]
    fn search_highlights_matches_only_in_the_searched_fields() {
        let pattern = SearchPattern::compile("(?i)WHERE|file").unwrap();
        let search = Search {
            pattern: &pattern,
            names: false,
            documentation: true,
        };
        assert!(search.finds(&key()));
        let lines = lines(&key(), Some(&search), Style::new(true));
        assert_eq!(lines[0], "\u{1b}[37;1mName\u{1b}[0m:           file");
        assert!(
            lines[4].ends_with("\u{1b}[107m\u{1b}[30m\u{1b}[1mWhere\u{1b}[0m to"),
            "{lines:?}"
        );
    }
}
