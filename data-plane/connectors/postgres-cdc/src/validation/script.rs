//! Assembles the SQL that a copy's source needs. It is only printed, never run.
//!
//! Each table has its own transaction. So the script locks one table at a time, and a client that continues after an error
//! cannot publish a table without its replica identity, which would make the application's updates fail.

use std::collections::BTreeSet;

use towpath_connect::copy::check::SetupScript;
use towpath_connect::sql::postgres::quote_identifier;

use crate::catalog::publication::create_statement;
use crate::ordered::{Flaw, FlawKind};
use crate::settings::Settings;

/// The start of the script. Its lock timeout exceeds the default `deadlock_timeout`, after which autovacuum yields its
/// lock.
const HEADER: &str = "\
-- Prepares the source of a copy. Run it in the source database, as a superuser or the tables' owner.
-- If a table is busy, its line fails instead of blocking the application; repeat the command for the remaining lines.
SET lock_timeout = '2s';";
const FOOTER: &str = "-- End of script";
const ROLE_PLACEHOLDER: char = SetupScript::USER;

#[derive(Default)]
pub(super) struct Script {
    /// The two ways to write `database.user` in SQL.
    user: [String; 2],
    notes: BTreeSet<&'static str>,
    grants: BTreeSet<String>,
    lines: Vec<String>,
    /// Printed only if the source needs something else too.
    optional: Option<String>,
    /// The statements added so far. Several tables can need the same statement.
    seen: BTreeSet<String>,
}

impl Script {
    pub(super) fn new(user: &str) -> Self {
        Self {
            user: [user.to_owned(), quote_identifier(user)],
            ..Self::default()
        }
    }

    /// Adds a statement that gives the connector's role a privilege.
    pub(super) fn grant(&mut self, statement: &str) {
        if statement.starts_with("ALTER ROLE") {
            self.notes
                .insert("-- ALTER ROLE needs a superuser, or a hosted service's administrator.");
        }
        let hidden = self.user.iter().find_map(|user| {
            if let Some(rest) = statement.strip_prefix(&format!("ALTER ROLE {user} ")) {
                return Some(format!("ALTER ROLE {ROLE_PLACEHOLDER} {rest}"));
            }
            let start = statement.strip_suffix(&format!(" TO {user};"))?;
            Some(format!("{start} TO {ROLE_PLACEHOLDER};"))
        });
        self.grants.insert(hidden.unwrap_or_else(|| statement.to_owned()));
    }

    pub(super) fn add_trigger(&mut self, sql: String, settings: &Settings) {
        self.notes.extend(note(FlawKind::Identity));
        if settings.publication.requires_trigger {
            self.lines.push(sql);
        } else {
            self.optional = Some(sql);
        }
    }

    pub(super) fn create_publication(&mut self, settings: &Settings, version: u32) {
        self.lines
            .push(format!("{};", create_statement(settings, version, "")));
    }

    pub(super) fn add_table(&mut self, flaws: &[&Flaw]) {
        let mut flaws = flaws.to_vec();
        flaws.sort_by_key(|flaw| flaw.kind);
        let mut statements = Vec::new();
        for flaw in flaws {
            for statement in &flaw.statements {
                self.notes.extend(note(flaw.kind));
                if matches!(flaw.kind, FlawKind::Privilege | FlawKind::RowSecurity) {
                    self.grant(statement);
                } else if self.seen.insert(statement.clone()) {
                    statements.push(statement.as_str());
                }
            }
        }
        if !statements.is_empty() {
            self.lines
                .push(format!("BEGIN; {} COMMIT;", statements.join(" ")));
        }
    }

    /// Returns the script, which is empty if the source needs nothing.
    pub(super) fn text(&self) -> String {
        if self.grants.is_empty() && self.lines.is_empty() {
            return String::new();
        }
        let mut lines = vec![HEADER];
        lines.extend(&self.notes);
        lines.extend(self.grants.iter().chain(&self.lines).map(String::as_str));
        lines.extend(self.optional.as_deref());
        lines.push(FOOTER);
        lines.join("\n")
    }
}

/// What to know before running the statements for such a flaw.
fn note(kind: FlawKind) -> Option<&'static str> {
    match kind {
        FlawKind::Identity => {
            Some("-- REPLICA IDENTITY FULL makes updates and deletes write the whole old row to the WAL.")
        }
        FlawKind::Unlogged => Some(
            "-- SET LOGGED locks its table while rewriting it, and slows later writes. Consider excluding such a table.",
        ),
        FlawKind::RowSecurity => {
            Some("-- With BYPASSRLS, every reader of the topic or the copy sees all rows.")
        }
        FlawKind::Unpublished => Some(
            "-- The connector cannot publish tables itself, so a later table is parked until you run the SQL in its status.",
        ),
        FlawKind::Privilege | FlawKind::Publication | FlawKind::Unsupported => None,
    }
}
