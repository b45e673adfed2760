//! Keeps the two sides of a connector crate apart, so that a change to one cannot break the other: the record formats
//! of the CDC crates, and the JDBC source and sink.
//!
//! Only a crate's top modules may import a side. Nothing else may import those, because a side could otherwise reach
//! the other through them.

use std::fs;
use std::path::Path;

use towpath_testkit::repository_root;

struct Layout {
    sides: [&'static str; 2],
    /// The modules that may import both sides.
    top: &'static [&'static str],
}

const CDC: Layout = Layout {
    sides: ["debezium", "ordered"],
    top: &["lib", "connector", "validation"],
};
const JDBC: Layout = Layout {
    sides: ["source", "sink"],
    top: &["lib"],
};

/// A path from the crate's root.
type ItemPath<'a> = Vec<&'a str>;

/// Returns the forbidden paths in a file. `file` is relative to `src`, and `modules` has the top-level modules.
fn violations(layout: &Layout, file: &str, text: &str, modules: &[&str]) -> Vec<String> {
    let module: ItemPath<'_> = file.trim_end_matches(".rs").split('/').collect();
    let own = module[0];
    if layout.top.contains(&own) {
        return Vec::new();
    }

    // Anything at the root that is not a module, such as a glob or a re-export, belongs to `lib.rs`.
    let is_shared =
        |name: &&str| modules.contains(name) && !layout.sides.contains(name) && !layout.top.contains(name);
    let is_allowed = |path: &ItemPath<'_>| path.first().is_some_and(|name| *name == own || is_shared(name));
    let forbidden = paths(&tokens(text), &module)
        .into_iter()
        .filter(|path| !is_allowed(path));
    forbidden
        .map(|path| format!("{file} must not use `crate::{}`", path.join("::")))
        .collect()
}

/// Resolves the paths that begin with `crate` or `super` in the file of `module`.
fn paths<'a>(tokens: &[&'a str], module: &[&'a str]) -> Vec<ItemPath<'a>> {
    let mut found = Vec::new();
    // For each open brace, the name of the inline module that it begins, if any.
    let mut braces: Vec<Option<&str>> = Vec::new();

    let mut rest = tokens;
    loop {
        rest = match rest {
            ["crate" | "super", "::" | "as", ..] => {
                let here = module.iter().chain(braces.iter().flatten()).copied().collect();
                read_tree(rest, here, &mut found)
            }
            ["mod", name, "{", after @ ..] => {
                braces.push(Some(name));
                after
            }
            ["{", after @ ..] => {
                braces.push(None);
                after
            }
            ["}", after @ ..] => {
                braces.pop();
                after
            }
            [_, after @ ..] => after,
            [] => return found,
        };
    }
}

/// Reads a path or a `use` group that continues `path`, and returns the tokens after it.
fn read_tree<'a, 't>(
    tokens: &'t [&'a str],
    mut path: ItemPath<'a>,
    found: &mut Vec<ItemPath<'a>>,
) -> &'t [&'a str] {
    let (first, mut rest) = tokens.split_first().unwrap();
    match *first {
        "{" => loop {
            rest = match rest {
                ["}", after @ ..] => return after,
                [",", after @ ..] | ["as", _, after @ ..] => after,
                _ => read_tree(rest, path.clone(), found),
            };
        },
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        name => path.push(name),
    }

    if let ["::", after @ ..] = rest {
        return read_tree(after, path, found);
    }
    found.push(path);
    rest
}

/// Splits Rust code into words, literals and punctuation, without line comments.
fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest));
        if !token.starts_with("//") {
            tokens.push(token);
        }
        rest = after.trim_start();
    }
    tokens
}

fn token_length(text: &str) -> usize {
    let end_of =
        |closing: &str, start: usize| start + text.split_at(start).1.find(closing).unwrap() + closing.len();
    match text.as_bytes() {
        [b'/', b'/', ..] => text.lines().next().unwrap().len(),
        [b'r', b'"', ..] => end_of("\"", 2),
        [b'b', b'r', b'"', ..] => end_of("\"", 3),
        [b'r', b'#', b'"', ..] | [b'b', b'r', b'#', b'"', ..] => end_of("\"#", 3),
        [b'"', ..] => string_length(text),
        [b'\'', b'\\', ..] => end_of("'", 3),
        [b'\'', _, b'\'', ..] => 3,
        [b':', b':', ..] => 2,
        _ => {
            let after_word = text.trim_start_matches(|one: char| one.is_alphanumeric() || one == '_');
            (text.len() - after_word.len()).max(text.ceil_char_boundary(1))
        }
    }
}

fn string_length(text: &str) -> usize {
    let mut end = 1;
    loop {
        match text.as_bytes()[end] {
            b'"' => return end + 1,
            b'\\' => end += 2,
            _ => end += 1,
        }
    }
}

/// Lists the Rust files below `folder`, relative to `src`.
fn collect(folder: &Path, src: &Path, files: &mut Vec<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, src, files);
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            files.push(path.strip_prefix(src).unwrap().to_str().unwrap().to_owned());
        }
    }
}

fn crate_violations(name: &str, layout: &Layout) -> Vec<String> {
    let src = repository_root().join(format!("data-plane/connectors/{name}/src"));
    let mut files = Vec::new();
    collect(&src, &src, &mut files);
    let top_level = files.iter().filter(|file| !file.contains('/'));
    let modules: Vec<_> = top_level.map(|file| file.trim_end_matches(".rs")).collect();
    assert!(
        layout.sides.iter().all(|side| modules.contains(side)),
        "{name} has both sides"
    );

    files
        .iter()
        .flat_map(|file| {
            violations(
                layout,
                file,
                &fs::read_to_string(src.join(file)).unwrap(),
                &modules,
            )
        })
        .collect()
}

#[test]
fn record_formats_do_not_depend_on_each_other() {
    for name in ["postgres-cdc", "mysql-cdc"] {
        let broken = crate_violations(name, &CDC);
        assert!(
            broken.is_empty(),
            "move the shared code of {name} to `server` or `catalog`: {broken:#?}"
        );
    }
}

#[test]
fn jdbc_source_and_sink_do_not_depend_on_each_other() {
    let broken = crate_violations("jdbc", &JDBC);
    assert!(
        broken.is_empty(),
        "move the shared code beside `source` and `sink`: {broken:#?}"
    );
}

/// Each way to write a forbidden path, to prove that the check can fail.
mod examples {
    use super::*;

    const MODULES: [&str; 6] = [
        "catalog",
        "debezium",
        "ordered",
        "server",
        "settings",
        "validation",
    ];

    #[test]
    fn each_form_of_a_path_to_the_other_format_is_reported() {
        for text in [
            "use crate::debezium::Task;",
            "pub(crate) use crate::debezium::Task as Other;",
            "use super::super::debezium::Task;",
            "use crate::{server::{self, Slot as Name}, debezium::{\n    Task,\n}};",
            "use super::{Offset, super::debezium::Task};",
            "fn start() { crate::debezium::Task }",
            "mod tests { use super::super::super::debezium::Task; }",
            "mod tests { fn one() {} } use super::super::debezium::Task;",
            r##"const QUOTES: Texts = ('"', '\'', "\"//", r"\", r#"""#); use crate::debezium::Task;"##,
        ] {
            assert_eq!(
                violations(&CDC, "ordered/task.rs", text, &MODULES),
                ["ordered/task.rs must not use `crate::debezium::Task`"],
                "{text}"
            );
        }
    }

    #[test]
    fn each_forbidden_direction_is_reported() {
        for (file, text) in [
            ("debezium.rs", "use super::ordered;"),
            ("server/feed/link.rs", "use crate::ordered::Offset;"),
            ("catalog/survey.rs", "use crate::debezium::*;"),
            ("settings.rs", "pub(crate) use crate::debezium::Task;"),
            ("ordered/task.rs", "use crate::validation::check;"),
            ("ordered/task.rs", "use crate::ReExported;"),
            ("ordered/task.rs", "use crate as root;"),
            ("ordered.rs", "use super::*;"),
        ] {
            assert_eq!(violations(&CDC, file, text, &MODULES).len(), 1, "{file}: {text}");
        }
    }

    #[test]
    fn imports_between_the_jdbc_source_and_sink_are_reported() {
        for (file, text) in [
            ("sink/task.rs", "use crate::source::session;"),
            ("source.rs", "use super::sink;"),
            ("keys.rs", "pub(crate) use crate::sink::keys::BATCH_SIZE;"),
        ] {
            let found = violations(&JDBC, file, text, &["keys", "sink", "source"]);
            assert_eq!(found.len(), 1, "{file}: {text}");
        }
    }

    #[test]
    fn shared_modules_comments_and_strings_are_allowed() {
        for (file, text) in [
            (
                "debezium/task.rs",
                "use crate::{catalog::Survey, server, settings::ordered};",
            ),
            (
                "ordered/task.rs",
                "pub(in crate::ordered) struct Task(pub(super) super::Offset);",
            ),
            ("ordered.rs", "mod tests { use super::*; }"),
            (
                "server.rs",
                "// crate::ordered\nconst NAME: &str = \"crate::ordered\";",
            ),
            ("validation/tables.rs", "use crate::{debezium, ordered};"),
        ] {
            assert_eq!(violations(&CDC, file, text, &MODULES), [""; 0]);
        }
    }
}
