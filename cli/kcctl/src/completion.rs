//! `completion`: prints a shell completion script. clap generates the commands and options; the script looks up
//! connector, task, context and plugin names on demand, using kcctl's hidden commands.

use std::cmp::Reverse;
use std::iter::once;

use clap::{Arg, Command, ValueEnum};
use clap_complete::shells;

use crate::printer::Printer;

/// Maps the `value_name` of a command's first argument to the kind of name that completes it. The hidden command
/// `KIND-name-completions` prints the names of each kind.
const NAME_KINDS: [(&str, &str); 9] = [
    ("CONNECTOR NAME", "connector"),
    ("CONNECTOR OR WORKER NAME", "connector"),
    ("CONNECTOR OR PIPELINE", "connector-or-pipeline"),
    ("NAME/ID", "task"),
    ("PIPELINE NAME", "pipeline"),
    ("PLUGIN NAME", "plugin"),
    ("WORKER NAME", "worker"),
    ("LOGGER NAME", "logger"),
    ("CONTEXT NAME", "context"),
];

/// A command whose first argument the shell can complete with names that kcctl looks up.
struct Offer {
    kind: &'static str,
    /// For each word of the command, a regular expression that matches it and its aliases.
    words: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Shell {
    Bash,
    Zsh,
    Fish,
}

pub(crate) fn print(printer: &Printer, shell: Shell, command: Command) {
    printer.line(script(shell, command).trim_end());
}

fn script(shell: Shell, mut command: Command) -> String {
    let mut offers = Vec::new();
    collect_offers(&command, &[], &mut offers);
    // Sort longer commands first, because the scripts take the first match and a short command's words may occur in a
    // longer one.
    offers.sort_by_key(|offer| Reverse(offer.words.len()));

    let mut script = Vec::new();
    let names = match shell {
        Shell::Bash => {
            clap_complete::generate(shells::Bash, &mut command, "kcctl", &mut script);
            include_str!("completion/names.bash")
        }
        Shell::Zsh => {
            clap_complete::generate(shells::Zsh, &mut command, "kcctl", &mut script);
            include_str!("completion/names.zsh")
        }
        Shell::Fish => {
            clap_complete::generate(shells::Fish, &mut command, "kcctl", &mut script);
            include_str!("completion/names.fish")
        }
    };

    let line = |offer: &Offer| {
        format!(
            "_kcctl_offer {}-name-completions '{}'",
            offer.kind,
            offer.words.join(" ")
        )
    };
    let offers: Vec<String> = offers.iter().map(line).collect();
    format!(
        "{}\n{names}{}",
        String::from_utf8_lossy(&script).trim_end(),
        offers.join("\n")
    )
}

/// Finds the commands whose first argument is a name that kcctl can look up.
fn collect_offers(command: &Command, words: &[String], offers: &mut Vec<Offer>) {
    let first = command.get_positionals().next();
    if let Some([value_name, ..]) = first.and_then(Arg::get_value_names)
        && let Some((_, kind)) = NAME_KINDS.iter().find(|(known, _)| value_name.as_str() == *known)
    {
        offers.push(Offer {
            kind,
            words: words.to_vec(),
        });
    }
    for subcommand in command.get_subcommands() {
        let spellings: Vec<&str> = once(subcommand.get_name())
            .chain(subcommand.get_all_aliases())
            .collect();
        let words = [words, &[format!("({})", spellings.join("|"))]].concat();
        collect_offers(subcommand, &words, offers);
    }
}
