//! Compares the hand-written tables of the reference with the source code, which has no machine-readable list of them.

use std::collections::BTreeSet;

use towpath_config::worker_config::keys::{JAVA_ONLY_PREFIXES, PREFIXES};

use crate::manual::{files, read};

/// Returns the cells of each row in the page's tables whose first column has this heading.
fn rows(page: &str, heading: &str) -> Vec<Vec<String>> {
    let page = read(format!("docs/reference/{page}"));
    let header = format!("| {heading} |");
    let tables = page.split("\n\n").filter(|block| block.starts_with(&header));
    let cells = |row: &str| {
        row.trim_matches('|')
            .split('|')
            .map(|cell| cell.trim().to_owned())
            .collect()
    };
    let rows: Vec<Vec<String>> = tables
        .flat_map(|table| table.lines().skip(2))
        .map(cells)
        .collect();
    assert!(!rows.is_empty(), "no table begins with `{header}`");
    rows
}

/// Returns the code spans in one column.
fn names(rows: &[Vec<String>], column: usize) -> BTreeSet<String> {
    let spans = rows
        .iter()
        .flat_map(|row| row[column].split('`').skip(1).step_by(2));
    spans.map(str::to_owned).collect()
}

/// Returns the identifier or dotted name after each occurrence of `before`.
fn names_after<'a>(source: &'a str, before: &'a str) -> impl Iterator<Item = &'a str> {
    let is_end = |character: char| !character.is_ascii_alphanumeric() && !"_.".contains(character);
    source
        .split(before)
        .skip(1)
        .filter_map(move |rest| rest.split(is_end).next())
}

/// Reads the Rust files below these directories, without their tests.
fn sources(directories: &[&str]) -> Vec<String> {
    let paths = directories.iter().flat_map(|directory| files(directory, "rs"));
    let paths = paths.filter(|path| !path.to_string_lossy().contains("tests"));
    let without_tests = |source: String| source.split("\nmod tests {").next().unwrap().to_owned();
    paths.map(read).map(without_tests).collect()
}

/// Returns the expression that defines a constant.
fn constant<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = source.split_once(&format!("const {name}:"))?;
    Some(rest.split_once('=')?.1.split_once(';')?.0.trim())
}

fn assert_same(page: &str, documented: &BTreeSet<String>, in_code: &BTreeSet<String>) {
    let missing: Vec<_> = in_code.difference(documented).collect();
    let extra: Vec<_> = documented.difference(in_code).collect();
    assert!(
        missing.is_empty() && extra.is_empty(),
        "edit docs/reference/{page}: add {missing:?}, and remove {extra:?}"
    );
}

#[test]
fn every_metric_of_towpath_is_listed() {
    let mut in_code = BTreeSet::new();
    let sources = sources(&[
        "cli/towpath/src",
        "control-plane/server/src",
        "data-plane/worker/src",
        "proto/shared/telemetry/src",
    ]);
    for source in sources.iter().filter(|source| source.contains("dyn Samples")) {
        for prefix in ["towpath_", "process_", "jvm_"] {
            let start = format!("\"{prefix}");
            in_code.extend(names_after(source, &start).map(|rest| format!("{prefix}{rest}")));
        }
    }
    assert_same("metrics.md", &names(&rows("metrics.md", "metric"), 0), &in_code);
}

#[test]
fn every_key_prefix_of_the_worker_is_listed() {
    let prefixes = PREFIXES.iter().chain(&JAVA_ONLY_PREFIXES);
    let in_code = prefixes.map(|prefix| format!("{prefix}*")).collect();
    assert_same("worker.md", &names(&rows("worker.md", "prefix"), 0), &in_code);
}

/// The generated tables omit internal keys, as the REST API does, but users can set most of them.
#[test]
fn every_internal_key_is_mentioned() {
    let set_by_connector = ["tables", "tables.fetched"];
    let pages: String = files("docs/reference", "md").into_iter().map(read).collect();
    for plugin in towpath_worker::plugins() {
        for key in (plugin.config_def)().keys().iter().filter(|key| key.internal) {
            let name = key.name.as_str();
            assert!(
                set_by_connector.contains(&name) || pages.contains(&format!("`{name}`")),
                "describe `{name}` of {} in docs/reference",
                plugin.class
            );
        }
    }
}

#[test]
fn every_config_provider_and_parameter_is_listed() {
    let (mut classes, mut parameters) = (BTreeSet::new(), BTreeSet::new());
    for source in sources(&[
        "data-plane/plugins/builtins/src/config_providers",
        "data-plane/plugins/kubernetes/src",
    ]) {
        // One type implements both of Strimzi's classes, so these are found by their names.
        let types = names_after(&source, "impl ConfigProvider for ");
        classes.extend(
            types
                .filter(|name| !name.starts_with("Kubernetes"))
                .map(str::to_owned),
        );
        let strimzi =
            names_after(&source, "\"Kubernetes").filter(|rest| rest.find("ConfigProvider") > Some(0));
        classes.extend(strimzi.map(|rest| format!("Kubernetes{rest}")));

        let constants = names_after(&source, "params.get(").filter_map(|name| constant(&source, name));
        let literals = names_after(&source, "params.get(\"");
        parameters.extend(
            constants
                .chain(literals)
                .map(|name| name.trim_matches('"').to_owned()),
        );
    }
    let page = "config-providers.md";
    let listed = names(&rows(page, "class"), 0);
    let listed = listed
        .iter()
        .map(|class| class.rsplit('.').next().unwrap().to_owned());
    assert_same(page, &listed.collect(), &classes);
    assert_same(page, &names(&rows(page, "parameter"), 0), &parameters);
}

/// Evaluates a constant such as `10 * 1024`, `4 << 20` or `Duration::from_secs(30)`, the last in seconds.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((_, seconds)) = expression.split_once("from_secs(") {
        return evaluate(seconds.strip_suffix(')')?);
    }
    if let Some((value, shift)) = expression.split_once("<<") {
        return Some(evaluate(value)? << evaluate(shift)?);
    }
    let factors = expression.split('*');
    factors
        .map(|factor| factor.trim().replace('_', "").parse::<u64>().ok())
        .product()
}

/// Parses a value such as `1,000`, `10 MiB` or `30 s`.
fn quantity(value: &str) -> Option<u64> {
    let (number, unit) = value.split_once(' ').unwrap_or((value, ""));
    let factor = match unit {
        "" | "s" | "bytes" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        _ => return None,
    };
    Some(number.replace(',', "").parse::<u64>().ok()? * factor)
}

/// Each value is followed by a comment that names its constant: `10 MiB <!-- FILE CONSTANT -->`.
#[test]
fn every_listed_limit_equals_its_constant() {
    let mut wrong = Vec::new();
    for row in rows("limits.md", "limit") {
        let (value, origin) = row[1].split_once(" <!-- ").expect(&row[0]);
        let (file, name) = origin.trim_end_matches(" -->").split_once(' ').expect(&row[0]);
        let source = read(file);
        let expression = constant(&source, name);
        let actual = expression.and_then(evaluate);
        if actual.is_none() || actual != quantity(value) {
            wrong.push(format!(
                "{}: {value}, but {name} in {file} is {expression:?}",
                row[0]
            ));
        }
    }
    assert!(
        wrong.is_empty(),
        "edit docs/reference/limits.md:\n{}",
        wrong.join("\n")
    );
}
