//! Source file conventions: header comment, names, and forbidden markers.

use std::fs;
use std::path::Path;

use towpath_testkit::repository_root;

pub(crate) const NAMES_THAT_SAY_NOTHING: [&str; 5] = ["common", "util", "utils", "core", "helpers"];

/// The file extensions that are checked. A file without one may be a script.
const KINDS: [&str; 6] = ["", "java", "proto", "rs", "sh", "toml"];

/// The to-do marker, written in two parts so that this file does not violate its own rule.
const UNDONE: &str = concat!("TO", "DO");
const SKIPPED_TEST: &str = concat!("#[ign", "ore");

struct Source {
    /// Relative to the repository's root.
    path: String,
    text: String,
}

/// A rule returns its violation in one file, if any.
type Rule = fn(&Source) -> Option<String>;

const RULES: [Rule; 5] = [
    says_what_it_is_for,
    path_says_something,
    modules_say_something,
    nothing_is_left_undone,
    no_test_is_skipped,
];

impl Source {
    fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    fn first_line_with(&self, wrong: impl Fn(&str) -> bool) -> Option<String> {
        let (index, line) = self.text.lines().enumerate().find(|(_, line)| wrong(line))?;
        Some(format!("{}:{}: {}", self.path, index + 1, line.trim()))
    }
}

fn says_what_it_is_for(source: &Source) -> Option<String> {
    let silent = source.is_rust() && !source.text.starts_with("//! ");
    silent.then(|| format!("{} does not begin with `//! ` and what it is for", source.path))
}

fn path_says_something(source: &Source) -> Option<String> {
    let mut parts = source.path.split('/').filter_map(|part| part.split('.').next());
    let nothing = parts.find(|part| NAMES_THAT_SAY_NOTHING.contains(part))?;
    Some(format!("D7: {} is called `{nothing}`", source.path))
}

fn modules_say_something(source: &Source) -> Option<String> {
    let says_nothing = |line: &str| {
        let mut words = line
            .split([' ', ';', '{'])
            .skip_while(|word| word.is_empty() || word.starts_with("pub"));
        words.next() == Some("mod")
            && words
                .next()
                .is_some_and(|name| NAMES_THAT_SAY_NOTHING.contains(&name))
    };
    source.is_rust().then(|| source.first_line_with(says_nothing))?
}

/// A to-do marker must be followed by an issue number, such as `(#12)`.
fn nothing_is_left_undone(source: &Source) -> Option<String> {
    source.first_line_with(|line| {
        let Some((_, rest)) = line.split_once(UNDONE) else {
            return false;
        };
        let number = rest.strip_prefix("(#").and_then(|rest| rest.split_once(')'));
        number.is_none_or(|(number, _)| number.parse::<u32>().is_err())
    })
}

fn no_test_is_skipped(source: &Source) -> Option<String> {
    source
        .is_rust()
        .then(|| source.first_line_with(|line| line.contains(SKIPPED_TEST)))?
}

/// D5: one file of the worker names the connectors, so that adding one is one line there.
fn connectors_listed_twice(sources: &[Source]) -> Vec<String> {
    let connectors = sources.iter().filter_map(|source| {
        let name = source
            .path
            .strip_prefix("data-plane/connectors/")?
            .strip_suffix("/Cargo.toml")?;
        Some(format!("towpath_{name}::"))
    });
    let connectors: Vec<String> = connectors.collect();
    let in_worker = |source: &&Source| source.is_rust() && source.path.starts_with("data-plane/worker/src/");
    let names_one = |source: &&Source| connectors.iter().any(|connector| source.text.contains(connector));
    let lists: Vec<&str> = sources
        .iter()
        .filter(in_worker)
        .filter(names_one)
        .map(|source| source.path.as_str())
        .collect();
    if lists.len() > 1 {
        vec![format!("D5: connectors are listed in {}", lists.join(" and "))]
    } else {
        Vec::new()
    }
}

fn collect(folder: &Path, root: &Path, sources: &mut Vec<Source>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if name == "target" || name == ".git" {
            continue;
        }
        let kind = path.extension().map_or("", |kind| kind.to_str().unwrap());
        if path.is_dir() {
            collect(&path, root, sources);
        } else if KINDS.contains(&kind) {
            // Skip binary files, such as data written by an earlier version.
            let Ok(text) = String::from_utf8(fs::read(&path).unwrap()) else {
                continue;
            };
            let path = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            sources.push(Source { path, text });
        }
    }
}

#[test]
fn source_files_follow_the_repository_rules() {
    let root = repository_root();
    let mut sources = Vec::new();
    collect(&root, &root, &mut sources);
    sources.sort_by(|one, other| one.path.cmp(&other.path));
    assert!(
        sources
            .iter()
            .any(|source| source.path == "tests/testkit/tests/rules/sources.rs"),
        "this file is found"
    );

    let mut broken: Vec<String> = sources
        .iter()
        .flat_map(|source| RULES.iter().filter_map(|rule| rule(source)))
        .collect();
    broken.extend(connectors_listed_twice(&sources));
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

/// For each rule, the smallest file that violates it, to prove that the check can fail.
mod examples {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source {
            path: path.to_owned(),
            text: text.to_owned(),
        }
    }

    fn broken(path: &str, text: &str) -> Vec<String> {
        RULES
            .iter()
            .filter_map(|rule| rule(&source(path, text)))
            .collect()
    }

    #[test]
    fn compliant_file_has_no_violations() {
        let text = format!(
            "//! Counts.\n\nmod reader;\n// {UNDONE}(#12): count faster.\n#[test]\nfn counts() {{}}\n"
        );
        assert_eq!(broken("a/src/counter.rs", &text), [""; 0]);
        assert_eq!(broken("a/run", "#!/bin/sh\n"), [""; 0]);
    }

    #[test]
    fn file_without_a_module_doc_comment_is_reported() {
        assert_eq!(
            broken("a.rs", "use b;\n"),
            ["a.rs does not begin with `//! ` and what it is for"]
        );
    }

    #[test]
    fn generic_file_or_module_name_is_reported() {
        assert_eq!(
            broken("a/util.rs", "//! A.\n"),
            ["D7: a/util.rs is called `util`"]
        );
        assert_eq!(broken("core/a.sh", ""), ["D7: core/a.sh is called `core`"]);
        assert_eq!(
            broken("a.rs", "//! A.\n    pub(crate) mod helpers {\n"),
            ["a.rs:2: pub(crate) mod helpers {"]
        );
        assert_eq!(broken("a.rs", "//! A.\nmod common;\n"), ["a.rs:2: mod common;"]);
    }

    #[test]
    fn todo_without_an_issue_number_is_reported() {
        for bad in [
            format!("# {UNDONE}: faster"),
            format!("# {UNDONE}(#x)"),
            format!("# {UNDONE}(later)"),
        ] {
            assert_eq!(broken("a.sh", &bad), [format!("a.sh:1: {bad}")]);
        }
    }

    #[test]
    fn ignored_test_is_reported() {
        let text = format!("//! A.\n{SKIPPED_TEST} = \"slow\"]\n");
        assert_eq!(
            broken("a.rs", &text),
            [format!("a.rs:2: {SKIPPED_TEST} = \"slow\"]")]
        );
    }

    #[test]
    fn second_connector_list_is_reported() {
        let connector = source("data-plane/connectors/file/Cargo.toml", "");
        let list = source("data-plane/worker/src/list.rs", "towpath_file::plugins()");
        let second = source("data-plane/worker/src/second.rs", "use towpath_file::Reader;");
        let test = source("data-plane/worker/tests/all.rs", "use towpath_file::Reader;");
        let mut sources = vec![connector, list, test];
        assert_eq!(connectors_listed_twice(&sources), [""; 0]);
        sources.push(second);
        assert_eq!(
            connectors_listed_twice(&sources),
            [
                "D5: connectors are listed in data-plane/worker/src/list.rs and data-plane/worker/src/second.rs"
            ]
        );
    }
}
