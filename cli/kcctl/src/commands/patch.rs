//! `patch connector`.

use clap::Args;
use towpath_types::ConnectorConfig;

use super::describe::{self, Shown};
use super::selection::{self, Selection};
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::Format;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct PatchArgs {
    #[command(flatten)]
    pub(crate) selection: Selection,
    /// Set a key
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub(crate) set: Vec<(String, String)>,
    /// Remove a key
    #[arg(short, long, value_name = "KEY")]
    pub(crate) remove: Vec<String>,
    /// Also show secrets in the new configuration
    #[arg(long)]
    pub(crate) show_secrets: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("write it as KEY=VALUE")]
pub(super) struct NoKeyAndValue;

pub(super) fn key_and_value(text: &str) -> Result<(String, String), NoKeyAndValue> {
    let (key, value) = text
        .split_once('=')
        .filter(|(key, _)| !key.is_empty())
        .ok_or(NoKeyAndValue)?;
    Ok((key.to_owned(), value.to_owned()))
}

pub(super) async fn connectors(session: &Session<'_>, args: &PatchArgs) -> Result<(), CommandError> {
    if args.set.is_empty() && args.remove.is_empty() {
        return Err(CommandError::NothingToPatch);
    }

    let mut patch: ConnectorConfig = args.set.iter().cloned().collect();
    for key in &args.remove {
        patch.insert_null(key);
    }

    let names = selection::names(session, &args.selection).await?;
    let format = args.output.format();
    let shown = Shown {
        task_configs: false,
        secrets: args.show_secrets,
    };

    for (index, name) in names.iter().enumerate() {
        if let Err(error) = session.patch_config(name, &patch).await {
            return Err(CommandError::not_done(&names, index, "patched", error.into()));
        }
        if format == Format::Table {
            session.printer.note("New connector configuration:");
        }
        describe::describe(session, std::slice::from_ref(name), shown, format).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_equals_sign_separates_key_and_value() {
        assert_eq!(key_and_value("a=b=c").unwrap(), ("a".into(), "b=c".into()));
        assert_eq!(key_and_value("a=").unwrap(), ("a".into(), String::new()));
        assert!(key_and_value("=b").is_err());
        assert!(key_and_value("a").is_err());
    }
}
