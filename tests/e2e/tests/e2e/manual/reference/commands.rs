//! The commands and flags of the programs, from their `--help`.

use std::process::{Command, Output};

use towpath_testkit::binary;

use super::Blocks;
use crate::manual::markdown::{code, code_list, link, paragraphs, sentences, table, text};

/// clap indents the description of an entry at least this far, if it is not on the entry's line.
const DESCRIPTION_INDENT: &str = "          ";

/// A subcommand, argument or option.
struct Entry {
    name: String,
    description: String,
}

struct Help {
    about: String,
    usage: String,
    /// The entries under each heading, such as `Options`.
    sections: Vec<(String, Vec<Entry>)>,
}

pub(super) fn blocks() -> Blocks {
    let programs = ["kcctl", "towpath", "towpath-control-plane", "towpath-worker"];
    let mut blocks: Blocks = programs
        .map(|name| (name.to_owned(), describe(&[name], &[])))
        .into();
    blocks.insert("control plane file keys".to_owned(), file_keys());
    blocks
}

/// Runs a program without the variables that help would show, and so wide that no line wraps.
fn run(words: &[&str]) -> Output {
    let mut command = Command::new(binary(words[0]).expect("tests/run builds the binaries"));
    command.args(&words[1..]).env_clear().env("COLUMNS", "100000");
    command.envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
    command.output().unwrap()
}

/// Lists the keys of the control plane's configuration file, which it names when it finds an unknown one.
fn file_keys() -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), r#"{"unknown": 0}"#).unwrap();
    let output = run(&["towpath-control-plane", "--config", file.path().to_str().unwrap()]);
    let error = String::from_utf8(output.stderr).unwrap();
    let (_, keys) = error.split_once("expected one of").expect(&error);
    code_list(keys.lines().next().unwrap().split('`').skip(1).step_by(2))
}

fn help(words: &[&str]) -> Help {
    let output = run(&[words, &["--help"]].concat());
    assert!(output.status.success(), "{words:?}: {output:?}");
    let output = String::from_utf8(output.stdout).unwrap();
    let (about, rest) = output.split_once("Usage: ").unwrap();
    let (usage, rest) = rest.split_once("\n\n").unwrap();
    let mut sections: Vec<(String, Vec<Entry>)> = Vec::new();
    for line in rest.lines().filter(|line| !line.trim().is_empty()) {
        if !line.starts_with(' ') {
            let heading = line
                .strip_suffix(':')
                .expect("help has only sections after its usage");
            sections.push((heading.to_owned(), Vec::new()));
            continue;
        }
        let (_, entries) = sections.last_mut().unwrap();
        if line.starts_with(DESCRIPTION_INDENT) {
            entries.last_mut().unwrap().description += &format!("\n{}", line.trim());
        } else {
            let (name, description) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
            entries.push(Entry {
                name: name.to_owned(),
                description: description.to_owned(),
            });
        }
    }
    for (_, entries) in &mut sections {
        entries.retain(|entry| !matches!(entry.name.as_str(), "help" | "-h, --help"));
    }
    Help {
        about: about.to_owned(),
        usage: usage.lines().map(str::trim).collect::<Vec<_>>().join("\n"),
        sections,
    }
}

/// Describes a command and its subcommands. `inherited` are the table rows of its parents' options, which are not
/// repeated.
fn describe(words: &[&str], inherited: &[[String; 4]]) -> String {
    let help = help(words);
    let mut block = format!("{}```text\n{}\n```\n\n", about(&help.about), help.usage);
    let mut options = inherited.to_vec();
    let mut subcommands: Vec<&Entry> = Vec::new();
    for (heading, entries) in &help.sections {
        if heading == "Commands" {
            subcommands.extend(entries);
            continue;
        }
        let mut rows: Vec<_> = entries.iter().map(option_row).collect();
        rows.retain(|row| !inherited.contains(row));
        options.extend(rows.iter().cloned());
        let first = match heading.as_str() {
            "Arguments" | "Options" | "Global options" | "Examples" => {
                heading.trim_end_matches('s').to_lowercase()
            }
            topic => format!("{} option", topic.to_lowercase()),
        };
        block += &table([&first, "variable", "default", "description"], rows);
    }
    let title = |entry: &Entry| format!("{} {}", words.join(" "), entry.name);
    let rows = subcommands
        .iter()
        .map(|entry| [link(&title(entry)), text(&entry.description)]);
    block += &table(["command", "description"], rows);
    for entry in subcommands {
        let level = "#".repeat(words.len() + 1);
        let words = [words, &[entry.name.as_str()]].concat();
        block += &format!("{level} {}\n\n{}", title(entry), describe(&words, &options));
    }
    block
}

/// Restores the final period, which clap removes.
fn about(description: &str) -> String {
    let parts = description.trim().split("\n\n");
    parts
        .map(|part| paragraphs(&sentences([part.to_owned()])))
        .collect()
}

fn option_row(entry: &Entry) -> [String; 4] {
    let mut description = entry.description.clone();
    let mut take = |tag: &str| {
        let (before, rest) = description.split_once(&format!("[{tag}: "))?;
        let (value, after) = rest.split_once(']')?;
        let value = value.to_owned();
        description = format!("{before}{after}");
        Some(value)
    };
    let variable = take("env").map(|name| code(name.trim_end_matches('=')));
    let default = take("default").map(|value| {
        if value.contains(' ') {
            text(&value)
        } else {
            code(&value)
        }
    });
    let values = take("possible values").map(|values| format!("Values: {}", code_list(values.split(", "))));
    let alias = take("alias").map(|alias| format!("Alias: {}", code(&alias)));
    // In long help, each documented value has a line of the form `- VALUE: DESCRIPTION`.
    let lines = description.lines().filter(|line| *line != "Possible values:");
    let lines = lines.map(|line| {
        match line
            .strip_prefix("- ")
            .map(|item| item.split_once(':').ok_or(item))
        {
            Some(Ok((value, meaning))) => format!("{}: {}", code(value), text(meaning)),
            Some(Err(value)) => code(value),
            None => text(line),
        }
    });
    let description = sentences(lines.chain(values).chain(alias));
    [
        code(&entry.name),
        variable.unwrap_or_default(),
        default.unwrap_or_default(),
        description,
    ]
}
