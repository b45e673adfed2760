//! `completion`: prints a shell completion script. clap generates the commands and options; the script looks up
//! connector, task, context and plugin names on demand, using kcctl's hidden commands.

use clap::{Command, ValueEnum};
use clap_complete::shells;

use crate::printer::Printer;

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
    format!("{}\n{names}", String::from_utf8_lossy(&script).trim_end())
}
