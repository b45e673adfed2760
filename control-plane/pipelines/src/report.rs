//! Collects findings, and turns them into a plan without passwords.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use towpath_types::ErrorCode;
use towpath_types::secrets::HIDDEN;
use towpath_wire::v1;

use crate::cluster::ClusterError;
use crate::pipeline::{Connector, Pipeline};
use crate::tables::Table;
use crate::wording::with_globs;

const SHOWN_NAMES: usize = 10;
/// A password shorter than this is masked only as a whole word, because it can be a part of another word.
const DISTINCTIVE_BYTES: usize = 10;
/// A password of at most this many letters is masked only as a value. Masking a word of a sentence would reveal it.
const COMMON_WORD_BYTES: usize = 5;

#[derive(Default)]
pub(crate) struct Report {
    errors: Vec<Finding>,
    warnings: Vec<Finding>,
    /// The SQL that an ordered source needs.
    pub(crate) script: String,
    pub(crate) tables: Vec<Table>,
    connectors: Vec<v1::PlannedConnector>,
    secrets: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    code: Code,
    pub(crate) connector: String,
    pub(crate) key: String,
    /// Whether the message is printed after the key's name.
    pub(crate) shows_key: bool,
    pub(crate) field: &'static str,
    pub(crate) message: String,
    fix: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Code {
    Check,
    InvalidRequest,
    Differs,
    OtherFormat,
    OtherSource,
    UsedTopics,
    OccupiedTarget,
    TakenName,
    NoRecordKey,
    NoTable,
    NoColumn,
    SecretColumns,
    KeptRule,
    Changed,
    StillSearchable,
    OmittedSchemas,
    ExistingSlot,
    NotRunning,
    Adopted,
    Released,
    NeedsKafka,
    NeedsPassword,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    Create,
    Update,
    Keep,
}

impl Code {
    fn as_str(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::InvalidRequest => "invalid-request",
            Self::Differs => "differs",
            Self::OtherFormat => "other-format",
            Self::OtherSource => "other-source",
            Self::UsedTopics => "used-topics",
            Self::OccupiedTarget => "occupied-target",
            Self::TakenName => "taken-name",
            Self::NoRecordKey => "no-record-key",
            Self::NoTable => "no-table",
            Self::NoColumn => "no-column",
            Self::SecretColumns => "secret-columns",
            Self::KeptRule => "kept-rule",
            Self::Changed => "changed",
            Self::StillSearchable => "still-searchable",
            Self::OmittedSchemas => "omitted-schemas",
            Self::ExistingSlot => "existing-slot",
            Self::NotRunning => "not-running",
            Self::Adopted => "adopted",
            Self::Released => "released",
            Self::NeedsKafka => ErrorCode::NeedsKafka.as_str(),
            Self::NeedsPassword => ErrorCode::NeedsPassword.as_str(),
        }
    }
}

impl Finding {
    pub(crate) fn new(connector: &str, message: impl Into<String>) -> Self {
        Self {
            code: Code::Check,
            connector: connector.to_owned(),
            key: String::new(),
            shows_key: false,
            field: "",
            message: message.into(),
            fix: String::new(),
        }
    }

    /// The finding for an error or warning that a connector's validation has reported at `key`.
    pub(crate) fn at_key(connector: &str, key: &str, message: &str) -> Self {
        Self {
            shows_key: true,
            ..Self::new(connector, message).with_key(key)
        }
    }

    /// A finding about the whole pipeline.
    pub(crate) fn general(message: impl Into<String>) -> Self {
        Self::new("", message)
    }

    /// The finding for a connector that the cluster refused to validate.
    pub(crate) fn from_refusal(connector: &str, error: ClusterError) -> Self {
        let code = match error.code {
            Some(ErrorCode::NeedsKafka) => Code::NeedsKafka,
            Some(_) | None => Code::Check,
        };
        Self::new(connector, error.message).with_code(code)
    }

    pub(crate) fn code(&self) -> Code {
        self.code
    }

    pub(crate) fn with_code(self, code: Code) -> Self {
        Self { code, ..self }
    }

    pub(crate) fn with_key(self, key: &str) -> Self {
        Self {
            key: key.to_owned(),
            ..self
        }
    }

    pub(crate) fn with_fix(self, fix: impl Into<String>) -> Self {
        Self {
            fix: fix.into(),
            ..self
        }
    }

    fn text(&self) -> String {
        if self.shows_key {
            return format!("`{}`: {}", self.key, self.message);
        }
        self.message.clone()
    }
}

impl Report {
    /// The plan of a request that is rejected before any check.
    pub(crate) fn refusal(finding: impl Into<Finding>) -> v1::PipelinePlan {
        let mut report = Self::default();
        report.error(finding.into());
        report.into_plan()
    }

    pub(crate) fn error(&mut self, finding: Finding) {
        self.errors.push(finding);
    }

    pub(crate) fn warning(&mut self, finding: Finding) {
        self.warnings.push(finding);
    }

    /// Turns the warnings about `key` into errors.
    pub(crate) fn escalate(&mut self, key: &str, code: Code, fix: &str) {
        let warnings = self.warnings.extract_if(.., |warning| warning.key == key);
        self.errors
            .extend(warnings.map(|warning| warning.with_code(code).with_fix(fix)));
    }

    pub(crate) fn has_warning(&self, code: Code) -> bool {
        self.warnings.iter().any(|warning| warning.code == code)
    }

    pub(crate) fn withdraw(&mut self, code: Code) {
        self.errors.retain(|error| error.code != code);
        self.warnings.retain(|warning| warning.code != code);
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }

    /// Masks the pipeline's passwords in all messages, because a database's error may quote them.
    pub(crate) fn hide_secrets(&mut self, pipeline: &Pipeline) {
        self.secrets.extend(pipeline.secrets());
        self.secrets.sort_by_key(|secret| Reverse(secret.len()));
    }

    /// Lists a connector, without its passwords and the other values for which `is_hidden` is true.
    pub(crate) fn list(&mut self, connector: &Connector, action: Action, is_hidden: fn(&str, &str) -> bool) {
        let secrets: BTreeSet<_> = connector.secrets().map(|(key, _)| key).collect();
        let setting = |(key, value): (&str, Option<&str>)| {
            let value = Some(value?).filter(|value| !secrets.contains(key) && !is_hidden(key, value));
            Some(v1::PlannedSetting {
                key: key.to_owned(),
                value: value.map(str::to_owned),
            })
        };

        self.connectors.push(v1::PlannedConnector {
            name: connector.name.clone(),
            action: String::from(match action {
                Action::Create => "CREATE",
                Action::Update => "UPDATE",
                Action::Keep => "KEEP",
            }),
            config: connector.config.iter().filter_map(setting).collect(),
        });
    }

    pub(crate) fn restate(&mut self, pipeline: &Pipeline) {
        for finding in self.errors.iter_mut().chain(&mut self.warnings) {
            pipeline.restate(finding);
        }
    }

    pub(crate) fn finish(self, outcome: Result<(), ClusterError>) -> Result<v1::PipelinePlan, ClusterError> {
        match outcome {
            Ok(()) => Ok(self.into_plan()),
            Err(error) => Err(ClusterError {
                message: self.masked(&error.message),
                ..error
            }),
        }
    }

    /// Builds the plan. Only its messages are masked. Fixes and the script hold only names, and masking a name that
    /// equals a password would break them and reveal the password.
    fn into_plan(self) -> v1::PipelinePlan {
        let mut findings = Vec::new();
        let mut seen = BTreeSet::new();
        for (severity, list) in [("ERROR", &self.errors), ("WARNING", &self.warnings)] {
            for finding in list {
                // Several keys can come from one field, such as the user and the password of a URL.
                let key = finding.field.is_empty().then_some(&finding.key);
                if !seen.insert((
                    &finding.connector,
                    finding.field,
                    key,
                    finding.text(),
                    &finding.fix,
                )) {
                    continue;
                }

                findings.push(v1::PipelineFinding {
                    code: finding.code.as_str().to_owned(),
                    severity: severity.to_owned(),
                    connector: finding.connector.clone(),
                    key: finding.key.clone(),
                    field: finding.field.to_owned(),
                    message: self.masked(&with_globs(&finding.text())),
                    fix: finding.fix.clone(),
                });
            }
        }

        v1::PipelinePlan {
            is_valid: self.is_valid(),
            findings,
            script: self.script,
            connectors: self.connectors,
            tables: self.tables.iter().map(Table::to_string).collect(),
        }
    }

    fn masked(&self, text: &str) -> String {
        self.secrets
            .iter()
            .fold(text.to_owned(), |text, secret| without_secret(&text, secret))
    }
}

/// Joins the first names, and counts the others.
pub(crate) fn listed(names: &[String]) -> String {
    match names.split_at(names.len().min(SHOWN_NAMES)) {
        (shown, []) => shown.join(", "),
        (shown, more) => format!("{} and {} more", shown.join(", "), more.len()),
    }
}

fn without_secret(text: &str, secret: &str) -> String {
    let is_common_word = secret.len() <= COMMON_WORD_BYTES && secret.chars().all(|c| c.is_ascii_alphabetic());
    let mut masked = String::new();
    let mut from = 0;
    for (start, _) in text.match_indices(secret) {
        let (before, rest) = text.split_at(start);
        let (_, after) = rest.split_at(secret.len());
        let is_in_word = before.ends_with(char::is_alphanumeric) || after.starts_with(char::is_alphanumeric);
        let is_prose = is_in_word || (is_common_word && !introduces_value(before));
        if secret.len() >= DISTINCTIVE_BYTES || !is_prose {
            masked += text.get(from..start).unwrap_or_default();
            masked += HIDDEN;
            from = start + secret.len();
        }
    }
    masked + text.get(from..).unwrap_or_default()
}

fn introduces_value(text: &str) -> bool {
    let label = text.trim_end_matches([' ', ':', '=']).to_ascii_lowercase();
    text.ends_with(['"', '\'', '`', '=', ':']) || label.ends_with("password") || label.ends_with("value")
}
