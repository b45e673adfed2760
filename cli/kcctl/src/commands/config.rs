//! `config`: the contexts of this client.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use towpath_config_files::properties::{self, PropertiesError};

use crate::args::{GlobalArgs, OutputArgs};
use crate::contexts::{Context, Contexts, DEFAULT_CLUSTER};
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::printer::Printer;
use crate::style::Style;
use crate::table::{self, Column};
use crate::target::{self, Target};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Creates or replaces a context
    SetContext(Box<SetContextArgs>),
    /// Lists the contexts
    GetContexts(OutputArgs),
    /// Shows the current context
    CurrentContext(OutputArgs),
    /// Makes a context the current one
    UseContext {
        /// Name of the context
        #[arg(value_name = "CONTEXT NAME")]
        name: String,
    },
    /// Removes a context
    RemoveContext {
        /// Name of the context
        #[arg(value_name = "CONTEXT NAME")]
        name: String,
    },
}

/// Arguments of `config set-context`. The cluster URL comes from the global `--cluster` option.
#[derive(Debug, Args)]
pub(crate) struct SetContextArgs {
    /// Name of the context
    #[arg(value_name = "CONTEXT NAME")]
    pub(crate) name: String,
    /// Kafka brokers, as a comma-separated list of host:port
    #[arg(long, default_value = "localhost:9092", value_name = "BROKERS")]
    pub(crate) bootstrap_servers: String,
    /// The topic that stores source offsets
    #[arg(long, value_name = "TOPIC")]
    pub(crate) offset_topic: Option<String>,
    /// User for basic authentication
    #[arg(long)]
    pub(crate) username: Option<String>,
    /// Password for basic authentication
    #[arg(long)]
    pub(crate) password: Option<String>,
    /// Bearer token
    #[arg(long, conflicts_with_all = ["username", "password", "token_file"])]
    pub(crate) token: Option<String>,
    /// A file with a bearer token, read by each command
    #[arg(long, value_name = "FILE", value_parser = absolute, conflicts_with_all = ["username", "password"])]
    pub(crate) token_file: Option<String>,
    /// The certificate authorities to trust instead of the public ones, in PEM
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    pub(crate) ca_cert: Option<String>,
    /// Client certificate in PEM
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    pub(crate) client_cert: Option<String>,
    /// Private key of the client certificate, unless it is in the same file
    #[arg(long, value_name = "FILE", value_parser = absolute, requires = "client_cert")]
    pub(crate) client_key: Option<String>,
    /// Kafka client settings, as a comma-separated list of KEY=VALUE
    #[arg(short = 'o', long = "client-config", value_name = "SETTINGS")]
    pub(crate) client_config: Vec<String>,
    /// A properties file with settings for Kafka clients
    #[arg(short = 'f', long = "client-config-file", value_name = "FILE")]
    pub(crate) client_config_file: Option<PathBuf>,
}

/// Makes `path` absolute, because a context can be used from any working directory.
fn absolute(path: &str) -> std::io::Result<String> {
    Ok(std::path::absolute(path)?.display().to_string())
}

pub(super) fn run(
    printer: &Printer,
    global: &GlobalArgs,
    command: ConfigCommand,
) -> Result<(), CommandError> {
    let contexts = Contexts::load(global.config.clone())?;
    match command {
        ConfigCommand::SetContext(args) => set_context(printer, contexts, global, *args),
        ConfigCommand::GetContexts(output) => {
            get_contexts(printer, &contexts, output);
            Ok(())
        }
        ConfigCommand::CurrentContext(output) => current_context(printer, &contexts, global, output),
        ConfigCommand::UseContext { name } => use_context(printer, contexts, name),
        ConfigCommand::RemoveContext { name } => remove_context(printer, contexts, name),
    }
}

/// Prints the context names on one line, for completion scripts.
pub(super) fn print_names(printer: &Printer, global: &GlobalArgs) -> Result<(), CommandError> {
    let contexts = Contexts::load(global.config.clone())?;
    let names: Vec<&str> = contexts.list().iter().map(|(name, _)| *name).collect();
    printer.line(&names.join(" "));
    Ok(())
}

fn set_context(
    printer: &Printer,
    mut contexts: Contexts,
    global: &GlobalArgs,
    args: SetContextArgs,
) -> Result<(), CommandError> {
    let cluster = global.cluster.as_deref().unwrap_or(DEFAULT_CLUSTER);
    let context = Context {
        cluster: cluster.to_owned(),
        client_config: client_config(&args)?,
        bootstrap_servers: Some(args.bootstrap_servers),
        offset_topic: args.offset_topic,
        username: args.username,
        password: args.password,
        token: args.token,
        token_file: args.token_file,
        ca_cert: args.ca_cert,
        client_cert: args.client_cert,
        client_key: args.client_key,
    };
    Target::from_context(&context)?;
    contexts.set(&args.name, &context)?;

    printer.note(&format!("Configured context {}", args.name));
    if contexts.current_name() != Some(&args.name) {
        printer.note(&format!(
            "Run kcctl config use-context {} for using this context",
            args.name
        ));
    }
    Ok(())
}

fn client_config(args: &SetContextArgs) -> Result<Vec<(String, String)>, CommandError> {
    let malformed = |cause: PropertiesError| CommandError::ClientConfig(cause.into());
    let mut entries = Vec::new();
    if let Some(path) = &args.client_config_file {
        let bytes = std::fs::read(path).map_err(|source| CommandError::PropertiesFile {
            path: path.clone(),
            source,
        })?;
        entries.extend(properties::parse_bytes(&bytes).map_err(malformed)?);
    }
    for setting in &args.client_config {
        // A properties file may have a key without a value, but on the command line such an entry is usually the rest
        // of a value that contains a comma.
        let is_bare = |entry: &str| !entry.trim().is_empty() && !entry.contains(['=', ':']);
        if setting.split(',').any(is_bare) {
            return Err(CommandError::ClientConfig("an entry has no `=`".into()));
        }
        entries.extend(properties::parse(&setting.replace(',', "\n")).map_err(malformed)?);
    }
    Ok(entries)
}

fn get_contexts(printer: &Printer, contexts: &Contexts, output: OutputArgs) {
    warn_if_none(printer, contexts);
    let is_current = |name: &str| contexts.current_name() == Some(name);
    let list = contexts.list();
    match output.format() {
        Format::Table => {
            let row = |&(name, cluster): &(&str, &str)| {
                let mark = if is_current(name) { "*" } else { "" };
                vec![format!("{name}{mark}"), without_credentials(cluster)]
            };
            let columns = [Column::new("NAME"), Column::new("KAFKA CONNECT URI")];
            printer.line(&table::render(
                &columns,
                &list.iter().map(row).collect::<Vec<_>>(),
                Style::new(false),
            ));
        }
        format => {
            let entry = |&(name, cluster): &(&str, &str)| json!({"name": name, "cluster": without_credentials(cluster), "current": is_current(name)});
            output::print(printer, format, &list.iter().map(entry).collect::<Vec<_>>());
        }
    }
}

fn current_context(
    printer: &Printer,
    contexts: &Contexts,
    global: &GlobalArgs,
    output: OutputArgs,
) -> Result<(), CommandError> {
    let mut name = "";
    let mut context = Context {
        cluster: DEFAULT_CLUSTER.to_owned(),
        ..Context::default()
    };
    if contexts.file_exists() || global.context.is_some() {
        name = contexts.name_in_use(global.context.as_deref())?;
        context = contexts.get(name)?;
    } else {
        warn_if_none(printer, contexts);
    }

    let cluster = without_credentials(&context.cluster);
    let password = context.password.as_ref().map(|_| "***");
    let format = output.format();
    if format != Format::Table {
        let document = json!({
            "name": name,
            "cluster": cluster,
            "username": context.username,
            "password": password,
            "bootstrapServers": context.bootstrap_servers,
            "offsetTopic": context.offset_topic,
        });
        output::print(printer, format, &document);
        return Ok(());
    }

    let rows = [
        ("Kafka Connect URI", Some(cluster)),
        ("User", context.username),
        ("Password", password.map(str::to_owned)),
        ("Bootstrap servers", context.bootstrap_servers),
        ("Offset topic", context.offset_topic),
    ];
    let rows = rows.map(|(key, value)| vec![key.to_owned(), value.unwrap_or_default()]);

    printer.line(&format!("Using context '{name}'"));
    printer.line("");
    printer.line(&table::render(
        &[Column::new("KEY"), Column::new("VALUE")],
        &rows,
        Style::new(false),
    ));
    Ok(())
}

fn use_context(printer: &Printer, mut contexts: Contexts, name: String) -> Result<(), CommandError> {
    if contexts.current_name() == Some(&name) {
        printer.note(&format!("Already using context {name}"));
    } else if contexts.use_context(&name)? {
        printer.note(&format!("Using context '{name}'"));
    } else {
        return Err(CommandError::NoContextToUse(name));
    }
    Ok(())
}

fn remove_context(printer: &Printer, mut contexts: Contexts, name: String) -> Result<(), CommandError> {
    if contexts.current_name() == Some(&name) {
        return Err(CommandError::CurrentContext);
    }
    if !contexts.remove(&name)? {
        return Err(CommandError::NoContextToRemove(name));
    }
    printer.note(&format!("Removed context '{name}'"));
    Ok(())
}

fn warn_if_none(printer: &Printer, contexts: &Contexts) {
    if !contexts.file_exists() {
        printer.warning(&target::no_context());
    }
}

/// Removes the user and password from a URL. Text that is not a valid URL is returned unchanged.
fn without_credentials(cluster: &str) -> String {
    Target::parse(cluster).map_or_else(|_| cluster.to_owned(), |target| target.shown)
}
