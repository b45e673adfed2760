//! `towpath credentials`: generates password and token hashes for an access file.

use std::io::{self, BufRead as _, IsTerminal as _};

use clap::Subcommand;
use towpath_config_files::text;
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
            let mut line = Vec::new();
            io::stdin().lock().read_until(b'\n', &mut line)?;
            let line = text::decode(&line)
                .map_err(|cause| io::Error::other(format!("the password cannot be read: {cause}")))?;

            let password = line.lines().next().unwrap_or_default();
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
