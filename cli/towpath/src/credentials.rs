//! `towpath credentials`: generates password and token hashes for an access file.

use std::io::{self, IsTerminal as _};

use clap::Subcommand;
use towpath_server::{hash_password, new_token};

use crate::printer::Printer;

#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum CredentialsCommand {
    /// Reads a password from standard input and prints its hash
    Password,
    /// Prints a new bearer token on the first line and its hash on the second
    Token,
}

pub(crate) fn run(command: CredentialsCommand, printer: &mut Printer) -> io::Result<()> {
    match command {
        CredentialsCommand::Password => {
            if io::stdin().is_terminal() {
                printer.error("Password (visible as you type):");
            }
            let line = io::stdin().lines().next().transpose()?.unwrap_or_default();
            let password = line.trim_start_matches('\u{feff}');
            if password.is_empty() {
                return Err(io::Error::other(
                    "the password is empty: write it to standard input",
                ));
            }
            printer.line(&hash_password(password));
        }
        CredentialsCommand::Token => {
            let (token, hash) = new_token();
            printer.line(&format!("{token}\n{hash}"));
        }
    }
    Ok(())
}
