//! `history` and `rollback`.

use clap::Args;
use serde_json::json;
use towpath_rest::events::KeyChange;
use towpath_rest::shell_word;
use towpath_types::secrets::{HIDDEN, is_password_key};
use towpath_types::{ConnectorConfig, TargetState};

use super::apply::plan::{SOURCE_KEY, removes_schedule};
use super::events::caller;
use super::get::print_table;
use super::secrets::Secrets;
use crate::api::ConfigRevision;
use crate::args::OutputArgs;
use crate::failure::{CommandError, HistoryError};
use crate::output::{self, Format, Outcomes};
use crate::session::Session;
use crate::table::{self, Column};
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// With JSON or YAML output, also show secrets
    #[arg(long)]
    pub(crate) show_secrets: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// The revision to restore [default: the one before the current one]
    #[arg(long, value_name = "REVISION")]
    pub(crate) to: Option<u64>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// The revisions of one connector, oldest first.
pub(super) struct History<'a> {
    name: &'a str,
    revisions: Vec<ConfigRevision>,
}

impl<'a> History<'a> {
    pub(super) async fn fetch(session: &Session<'_>, name: &'a str) -> Result<Self, CommandError> {
        let revisions = session.cluster.history(name).await?;
        Ok(Self { name, revisions })
    }

    /// Looks up two revisions. `to` defaults to the current one, and `from` to the one before `to`.
    pub(super) fn pair(
        &self,
        from: Option<u64>,
        to: Option<u64>,
    ) -> Result<[&ConfigRevision; 2], HistoryError> {
        let to = self.find(to)?;
        let from = match from {
            Some(_) => self.find(from)?,
            None => self.before(to).ok_or_else(|| HistoryError::NothingEarlier {
                name: self.name.to_owned(),
                revision: to.revision,
            })?,
        };
        Ok([from, to])
    }

    fn find(&self, wanted: Option<u64>) -> Result<&ConfigRevision, HistoryError> {
        let is_wanted = |kept: &&ConfigRevision| wanted.is_none_or(|wanted| kept.revision == wanted);
        self.revisions
            .iter()
            .rfind(is_wanted)
            .ok_or_else(|| HistoryError::NoSuchRevision {
                name: self.name.to_owned(),
                kept: self.revisions.iter().map(|kept| kept.revision).collect(),
            })
    }

    fn before(&self, later: &ConfigRevision) -> Option<&ConfigRevision> {
        self.revisions.iter().rfind(|kept| kept.revision < later.revision)
    }
}

pub(super) async fn list(session: &Session<'_>, args: &HistoryArgs) -> Result<(), CommandError> {
    let mut history = History::fetch(session, &args.name).await?;
    let format = args.output.format();
    if format != Format::Table {
        if !args.show_secrets {
            let configs: Vec<_> = history.revisions.iter().map(|kept| &kept.config).collect();
            let secrets = Secrets::fetch(session, &configs).await;
            for kept in &mut history.revisions {
                secrets.hide_in_config(&mut kept.config);
            }
        }
        output::print(session.printer, format, &history.revisions);
        return Ok(());
    }

    let row = |kept: &ConfigRevision| {
        vec![
            kept.revision.to_string(),
            kept.time.clone().unwrap_or_default(),
            kept.by.as_ref().map(caller).unwrap_or_default(),
            history
                .before(kept)
                .map(|before| changed_keys(before, kept))
                .unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = history.revisions.iter().map(row).collect();
    let columns = ["REVISION", "TIME", "BY", "CHANGED"].map(Column::new);
    print_table(session, &table::render(&columns, &rows, session.printer.style()));
    Ok(())
}

/// Submits the old configuration like any other, so that it is validated, audited and can be undone.
pub(super) async fn roll_back(session: &Session<'_>, args: &RollbackArgs) -> Result<(), CommandError> {
    let name = &args.name;
    let history = History::fetch(session, name).await?;
    let [wanted, current] = history.pair(args.to, None)?;
    let revision = wanted.revision;

    let mut undone = changes(&current.config, &wanted.config);
    // Keep the current `kcctl.source`, because restoring an earlier value would let that source prune the connector.
    undone.retain(|change| change.key != SOURCE_KEY);
    let is_replaced = |change: &mut KeyChange| change.after.as_deref() == Some(HIDDEN);
    let replaced: Vec<_> = undone.extract_if(.., is_replaced).collect();
    // A URL is hidden with its password, so its other parts may differ too.
    if let Some(change) = replaced.iter().find(|change| !is_password_key(&change.key)) {
        let key = sanitize_line(&change.key);
        return Err(HistoryError::HiddenValue { revision, key }.into());
    }
    if !replaced.is_empty() {
        session.printer.warning(&format!(
            "the history keeps no replaced password, so these keys are not rolled back: {}",
            keys_of(&replaced)
        ));
    }

    // Submitting an identical configuration would restart the connector needlessly.
    let (action, sentence) = if undone.is_empty() {
        (
            "unchanged",
            if replaced.is_empty() {
                format!("Connector {name} already has the configuration of revision {revision}")
            } else {
                format!("Connector {name} differs from revision {revision} only in its passwords")
            },
        )
    } else {
        // Send a patch, because a full update could recreate a just-deleted connector or undo a concurrent change to
        // other keys.
        let mut patch = ConnectorConfig::new();
        patch.extend(
            undone
                .iter()
                .map(|change| (change.key.clone(), change.after.clone())),
        );
        let patched = session.patch_config(name, &patch).await;
        patched.map_err(|error| HistoryError::NotRestored {
            revision,
            source: Box::new(error),
        })?;

        if patch.entry("java.host") == Some(None) {
            session.printer.warning(
                "without `java.host` the implementation is chosen again; `kcctl describe connector` shows it",
            );
        }
        if removes_schedule(&current.config, &wanted.config) {
            warn_if_stopped(session, name).await;
        }
        session.print_warnings(name, &session.warnings_of(name).await);
        let keys = keys_of(&undone);
        (
            "updated",
            format!("Rolled back connector {name} to revision {revision}: {keys}"),
        )
    };

    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    outcomes.add(&sentence, json!({"name": name, "action": action, "to": revision}));
    outcomes.finish();
    Ok(())
}

/// Warns if nothing will start a connector that has lost its schedule.
async fn warn_if_stopped(session: &Session<'_>, name: &str) {
    // The rollback has succeeded, so an error must not fail the command.
    let stored = session.cluster.stored(true).await.unwrap_or_default();
    if stored.get(name).and_then(|connector| connector.user_state) == Some(TargetState::Stopped) {
        session.printer.warning(&sanitize_line(&format!(
            "{name}: without its schedule it stays STOPPED; `kcctl resume connector {}` runs it",
            shell_word(name)
        )));
    }
}

fn changed_keys(before: &ConfigRevision, after: &ConfigRevision) -> String {
    keys_of(&changes(&before.config, &after.config))
}

fn keys_of(changes: &[KeyChange]) -> String {
    let keys: Vec<_> = changes.iter().map(|change| sanitize_line(&change.key)).collect();
    keys.join(", ")
}

/// Returns the changed keys in the order of the new configuration, followed by the removed keys.
pub(super) fn changes(before: &ConnectorConfig, after: &ConnectorConfig) -> Vec<KeyChange> {
    let text = |config: &ConnectorConfig, key: &str| Some(config.entry(key)?.unwrap_or("null").to_owned());
    let gone = before.keys().filter(|key| !after.contains_key(key));
    after
        .keys()
        .chain(gone)
        .filter(|key| before.entry(key) != after.entry(key))
        .map(|key| KeyChange {
            key: key.to_owned(),
            before: text(before, key),
            after: text(after, key),
        })
        .collect()
}
