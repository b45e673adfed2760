//! What a deletion removes or keeps, and how it is reported.

use towpath_wire::v1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Slot,
    Publication,
    Trigger,
    Topic,
    Offsets,
    Connector,
    Copy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Planned,
    /// The resource was removed, or did not exist.
    Removed,
    /// The resource is kept, for this reason.
    Kept(String),
    /// The removal failed, with this cause.
    Failed(String),
}

#[derive(Debug)]
pub(super) struct Resource {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) state: State,
    /// How a user can remove it. Empty if there is nothing to do.
    pub(super) removal: String,
    /// Set if there was nothing to drop.
    pub(super) absence: Option<String>,
}

impl Kind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Slot => "replication slot",
            Self::Publication => "publication",
            Self::Trigger => "event trigger",
            Self::Topic => "topic",
            Self::Offsets => "offsets",
            Self::Connector => "connector",
            Self::Copy => "copy",
        }
    }
}

impl Resource {
    pub(super) fn new(kind: Kind, name: &str, removal: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            state: State::Planned,
            removal: removal.to_owned(),
            absence: None,
        }
    }

    pub(super) fn kept(kind: Kind, name: &str, reason: String) -> Self {
        Self::new(kind, name, "").kept_if(Some(reason))
    }

    pub(super) fn kept_if(self, reason: Option<String>) -> Self {
        let state = reason.map_or(State::Planned, State::Kept);
        Self { state, ..self }
    }

    pub(super) fn is_planned(&self, kind: Kind) -> bool {
        self.kind == kind && self.state == State::Planned
    }

    pub(super) fn to_wire(&self) -> v1::PipelineResource {
        let removal = &self.removal;
        let (state, note) = match &self.state {
            State::Planned => ("PLANNED", String::new()),
            State::Removed => match &self.absence {
                Some(absence) => (
                    "REMOVED",
                    format!("{absence}; after a failover, check the former primary"),
                ),
                None => ("REMOVED", String::new()),
            },
            State::Kept(reason) if removal.is_empty() => ("KEPT", reason.clone()),
            State::Kept(reason) => ("KEPT", format!("{reason}; once it is not needed, {removal}")),
            State::Failed(cause) => ("FAILED", format!("{cause}; {removal}")),
        };
        v1::PipelineResource {
            kind: self.kind.as_str().to_owned(),
            name: self.name.clone(),
            state: state.to_owned(),
            note,
        }
    }
}

/// Describes the first failure, what has been removed, and the fix.
pub(super) fn describe_failure(resources: &[Resource]) -> Option<String> {
    let mut failures = resources.iter().filter_map(|resource| match &resource.state {
        State::Failed(cause) => Some((resource, cause)),
        State::Planned | State::Removed | State::Kept(_) => None,
    });
    let (first, cause) = failures.next()?;
    let more = match failures.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };

    let removed = |kind: Kind| {
        let removed = resources
            .iter()
            .filter(|one| one.kind == kind && one.state == State::Removed);
        match removed.count() {
            0 => None,
            count if kind == Kind::Topic => Some(format!("{count} topic(s)")),
            _ => Some(format!("the {}", kind.as_str())),
        }
    };
    let removed: Vec<_> = [Kind::Slot, Kind::Publication, Kind::Topic]
        .into_iter()
        .filter_map(removed)
        .collect();
    let removed = if removed.is_empty() {
        "nothing".to_owned()
    } else {
        removed.join(", ")
    };

    Some(format!(
        "could not remove {} \"{}\"{more}: {cause}\nIts connectors were stopped. Removed so far: {removed}\n\
         Fix the cause and repeat the deletion, or add `--force` and then {}",
        first.kind.as_str(),
        first.name,
        first.removal
    ))
}
