//! Compares a document with the stored connector. `apply`, its dry run and `diff` share the result.

use towpath_types::secrets::HIDDEN;
use towpath_types::{ConnectorConfig, TargetState};

use crate::api::{ApiError, StoredConnector, StoredConnectors};
use crate::documents::{Document, SOURCE_FILE};
use crate::printer::Printer;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

/// The configuration key that records which source applied a connector. Its value is `SOURCE/CONNECTOR`, so that a copy
/// of the configuration under another name belongs to no source.
pub(in crate::commands) const SOURCE_KEY: &str = "kcctl.source";
const SCHEDULE_KEY: &str = "run.schedule";

pub(in crate::commands) struct Plan<'a> {
    /// The connector name, or the document's origin if it has no name.
    pub(in crate::commands) label: String,
    pub(super) name: Option<&'a str>,
    pub(super) document: &'a Document,
    pub(in crate::commands) stored: Option<&'a StoredConnector>,
    /// The configuration to submit.
    pub(in crate::commands) config: ConnectorConfig,
}

/// Fetches all stored connectors, with their states if a document has one or removes a schedule.
pub(in crate::commands) async fn fetch(
    session: &Session<'_>,
    documents: &[Document],
) -> Result<StoredConnectors, ApiError> {
    let has_state = |document: &Document| document.state.or(document.initial_state).is_some();
    let with_states = documents.iter().any(has_state);
    let stored = session.cluster.stored(with_states).await?;
    let unschedules = |document: &Document| {
        let before = document.name_or(None).and_then(|name| stored.get(name));
        before.is_some_and(|before| removes_schedule(&before.config, &document.config))
    };
    if !with_states && documents.iter().any(unschedules) {
        return session.cluster.stored(true).await;
    }
    Ok(stored)
}

pub(in crate::commands) fn has_schedule(config: &ConnectorConfig) -> bool {
    config
        .get(SCHEDULE_KEY)
        .is_some_and(|schedule| !schedule.trim().is_empty())
}

pub(in crate::commands) fn removes_schedule(before: &ConnectorConfig, after: &ConnectorConfig) -> bool {
    has_schedule(before) && !has_schedule(after)
}

/// Returns the source that applied a connector.
pub(super) fn source_of<'a>(name: &str, config: &'a ConnectorConfig) -> Option<&'a str> {
    config.get(SOURCE_KEY)?.strip_suffix(name)?.strip_suffix('/')
}

impl<'a> Plan<'a> {
    /// Creates the plan, and warns about the parts of the document that have no effect.
    pub(in crate::commands) fn new(
        document: &'a Document,
        given: Option<&'a str>,
        all: &'a StoredConnectors,
        printer: &Printer,
    ) -> Self {
        let name = document.name_or(given);
        let mut plan = Self {
            label: document.label(given),
            name,
            document,
            stored: name.and_then(|name| all.get(name)),
            config: document.config.clone(),
        };
        plan.keep_masked_values();
        plan.record_source();
        for warning in plan.warnings() {
            printer.warning(&sanitize_line(&format!("{}: {warning}", plan.label)));
        }
        plan
    }

    /// Replaces each placeholder, as `describe` prints it, with the stored value.
    fn keep_masked_values(&mut self) {
        let Some(stored) = self.stored else { return };
        for (key, _) in self
            .document
            .config
            .iter()
            .filter(|(_, value)| *value == Some(HIDDEN))
        {
            let kept = stored.config.entry(key);
            self.config
                .extend(kept.map(|value| (key.to_owned(), value.map(str::to_owned))));
        }
    }

    /// Records the document's source. A document without one leaves the stored source as it is.
    fn record_source(&mut self) {
        let own = self.document.source.as_ref();
        let own = own.map(|source| format!("{source}/{}", self.label));
        let kept = self.stored.and_then(|stored| stored.config.get(SOURCE_KEY));
        self.config.remove(SOURCE_KEY);
        if let Some(value) = own.as_deref().or(kept) {
            self.config.insert(SOURCE_KEY, value);
        }
    }

    fn warnings(&self) -> Vec<String> {
        let document = self.document;
        let mut warnings = Vec::new();
        let written = document.config.get(SOURCE_KEY).filter(|value| *value != HIDDEN);
        if written.is_some() && written != self.config.get(SOURCE_KEY) {
            warnings.push(format!(
                "`{SOURCE_KEY}` is ignored: only a `{SOURCE_FILE}` file sets it"
            ));
        }

        let before = self
            .stored
            .and_then(|stored| source_of(&self.label, &stored.config));
        if let Some((before, after)) = before.zip(document.source.as_deref())
            && before != after
        {
            warnings.push(format!("it moves from source `{before}` to `{after}`"));
        }

        match (document.initial_state, document.state, self.stored_state()) {
            (Some(initial), Some(state), _) if initial != state => {
                warnings.push("`initial_state` is ignored: `state` takes precedence".to_owned());
            }
            (Some(initial), None, Some(stored)) if initial != stored => warnings.push(format!(
                "it stays {stored}, because `initial_state` applies only to a new connector; write `state` to enforce it"
            )),
            _ => {}
        }

        let unschedules = self
            .stored
            .is_some_and(|stored| removes_schedule(&stored.config, &self.config));
        if unschedules && document.state.is_none() && self.stored_state() == Some(TargetState::Stopped) {
            warnings
                .push("without its schedule it stays STOPPED; write `state: running` to run it".to_owned());
        }

        warnings
    }

    /// Returns the configuration as the server stores it, which adds `name`.
    pub(in crate::commands) fn config_with_name(&self) -> ConnectorConfig {
        let mut config = self.config.clone();
        if config.get("name").is_none() {
            config.insert("name", &self.label);
        }
        config
    }

    pub(super) fn changes_config(&self) -> bool {
        self.stored
            .is_none_or(|stored| stored.config != self.config_with_name())
    }

    pub(super) fn changes_anything(&self) -> bool {
        self.changes_config() || self.state_change().is_some()
    }

    /// Returns a key whose placeholder would be submitted, because there is no stored value to keep.
    pub(super) fn masked_key(&self) -> Option<&str> {
        let (key, _) = self.config.iter().find(|(_, value)| *value == Some(HIDDEN))?;
        self.changes_config().then_some(key)
    }

    /// Returns the state that the user last requested, whatever a schedule or a run has set since.
    pub(in crate::commands) fn stored_state(&self) -> Option<TargetState> {
        self.stored?.user_state
    }

    pub(in crate::commands) fn state_at_creation(&self) -> Option<TargetState> {
        match self.document.state {
            // Omit the default, because Kafka Connect before 3.7 does not know `initial_state`.
            Some(TargetState::Running) => None,
            state => state.or(self.document.initial_state),
        }
    }

    /// Whether the document makes the connector stopped, and no schedule starts it.
    pub(super) fn stops_connector(&self) -> bool {
        let state = match self.stored {
            Some(_) => self.document.state,
            None => self.state_at_creation(),
        };
        state == Some(TargetState::Stopped) && !has_schedule(&self.config)
    }

    /// Returns the state to request for an existing connector. If the stored state is unknown, the request is sent
    /// anyway, because it is idempotent.
    pub(super) fn state_to_request(&self) -> Option<TargetState> {
        self.document
            .state
            .filter(|state| Some(*state) != self.stored_state())
    }

    /// Returns the state change to report. A connector in an unknown state is assumed to be running.
    pub(in crate::commands) fn state_change(&self) -> Option<TargetState> {
        let stored = self.stored_state().unwrap_or(TargetState::Running);
        self.document.state.filter(|state| *state != stored)
    }
}
