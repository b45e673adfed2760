//! Findings: problems that a running connector or task reports without failing. They become the reasons of the
//! connector's health verdict.

/// A problem that exists now. A plugin stops reporting it once it is fixed.
///
/// The texts must not contain a secret, or a record's key or value. Keep them stable, for example by rounding figures,
/// because every change is sent to the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem.
    pub kind: FindingKind,
    /// The effect on the verdict.
    pub severity: Severity,
    /// What is wrong.
    pub message: String,
    /// What the user should do. Empty if `message` already includes that advice.
    pub fix: String,
    /// The configuration key that the finding is about.
    pub key: Option<String>,
    /// The gaps (missing data) that the cluster should remember for this finding.
    pub gaps: Option<Gaps>,
    /// See [`Self::being_repaired`].
    pub is_being_repaired: bool,
    /// See [`Self::needing_resync`].
    pub needs_resync: bool,
    /// See [`Self::for_mirrors`].
    pub is_for_mirrors: bool,
}

/// Data that is known to be missing or wrong, all for the same cause. The cluster stores each gap until it is repaired,
/// a later verification finds that the data matches, or an operator acknowledges it. Gaps are not stored if the
/// finding's severity is `Notice`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gaps {
    /// A stable name, such as `reload`. The gaps of one cause share one reason in the verdict.
    pub cause: &'static str,
    /// What the plugin reports about the gaps.
    pub state: GapState,
    /// The gaps.
    pub items: Vec<Gap>,
}

/// What a plugin reports about [`Gaps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapState {
    /// See [`Finding::with_gaps`].
    Detected,
    /// See [`Finding::with_tracked_gaps`].
    Tracked,
    /// See [`Finding::repaired`].
    Repaired,
}

/// One place that lacks data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// Where the data is missing.
    pub scope: GapScope,
    /// Distinguishes this gap from an earlier one with the same cause and scope, for example by a log position. A gap
    /// that was acknowledged or verified stays cleared until it is reported with a different `occurrence` value.
    pub occurrence: String,
}

/// Where a [`Gap`] is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapScope {
    /// Anywhere in the connector's output.
    Connector,
    /// A source's table, by the name that a verification uses, such as `public.orders`.
    Table(String),
    /// The data of a topic that a sink reads, by its name in Kafka.
    Topic(String),
    /// The data of one partition of a topic that a sink reads.
    Partition(String, i32),
}

impl GapScope {
    /// Returns the table or topic name and the partition, if any. The name is empty if the scope is the whole
    /// connector.
    pub fn parts(&self) -> (&str, Option<i32>) {
        match self {
            Self::Connector => ("", None),
            Self::Table(name) | Self::Topic(name) => (name, None),
            Self::Partition(topic, partition) => (topic, Some(*partition)),
        }
    }
}

impl Gap {
    /// Creates a gap.
    pub fn new(scope: GapScope, occurrence: impl Into<String>) -> Self {
        Self {
            scope,
            occurrence: occurrence.into(),
        }
    }
}

/// The kind of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FindingKind {
    /// A configured table, topic or file does not exist, or a filter matches none.
    MissingInput,
    /// Existing rows of a table have not been copied, or have changed without events.
    NeedsBackfill,
    /// Some changes or values cannot be copied, but the others are still copied.
    IncompleteCopy,
    /// The source system retains a large amount of log for this connector.
    RetainedLog,
    /// The external system is unavailable, and the plugin retries internally.
    Unavailable,
    /// A setting of the connector or of the external system does not do what the user expects.
    Setting,
    /// Kafka no longer has records that the connector needs.
    RecordsLost,
    /// A background check could not run, so other findings may be missing.
    CheckFailed,
    /// The external system is available, but some records wait, for example for a lock.
    NoProgress,
}

/// How a [`Finding`] affects the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Advice that does not affect the verdict.
    Notice,
    /// Data moves, but some is missing, late or at risk.
    Degraded,
    /// No data moves, although it should.
    Failing,
}

impl Finding {
    /// Creates a finding that is not about a particular key.
    pub fn new(
        kind: FindingKind,
        severity: Severity,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self {
            kind,
            severity,
            message: message.into(),
            fix: fix.into(),
            key: None,
            gaps: None,
            is_being_repaired: false,
            needs_resync: false,
            is_for_mirrors: false,
        }
    }

    /// Sets the configuration key that the finding is about.
    pub fn with_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Marks the finding as a loss that the cluster remembers, even after the plugin stops reporting it. This implies
    /// [`Self::needing_resync`].
    pub fn with_gaps(self, cause: &'static str, gaps: impl IntoIterator<Item = Gap>) -> Self {
        self.with_gap_state(cause, GapState::Detected, gaps)
            .needing_resync()
    }

    /// Like [`Self::with_gaps`], for a source task that keeps the gaps in its offset and reports them until they are
    /// repaired. A gap is cleared when the task omits it after a successful poll, unless the task reports
    /// [`FindingKind::Unavailable`].
    pub fn with_tracked_gaps(self, cause: &'static str, gaps: impl IntoIterator<Item = Gap>) -> Self {
        self.with_gap_state(cause, GapState::Tracked, gaps)
    }

    /// Marks gaps that a backfill cannot repair, because deletes may be missing. The verdict lists the commands that
    /// repair the copy, followed by the finding's own `fix`. Only a verification against the copy's sink clears these
    /// gaps.
    pub fn needing_resync(mut self) -> Self {
        self.needs_resync = true;
        self
    }

    /// Marks a source's gaps as deletes that its records cannot carry. The cluster reports them for each sink that applies
    /// the source's deletes, and not for the source, because other consumers may want to keep the rows.
    pub fn for_mirrors(mut self) -> Self {
        self.is_for_mirrors = true;
        self
    }

    /// Marks a problem that the task is already repairing. It is omitted from the `trace` in the task's status, because
    /// clients take a trace to mean that the task has stalled.
    pub fn being_repaired(mut self) -> Self {
        self.is_being_repaired = true;
        self
    }

    /// Creates a finding that marks the gaps with this cause and these scopes as repaired, whatever their stored
    /// `occurrence`. The finding takes effect once for each `occurrence` in `gaps`, and does not appear in the verdict.
    pub fn repaired(cause: &'static str, gaps: impl IntoIterator<Item = Gap>) -> Self {
        let finding = Self::new(FindingKind::NeedsBackfill, Severity::Notice, "", "");
        finding.with_gap_state(cause, GapState::Repaired, gaps)
    }

    fn with_gap_state(
        mut self,
        cause: &'static str,
        state: GapState,
        gaps: impl IntoIterator<Item = Gap>,
    ) -> Self {
        let items: Vec<_> = gaps.into_iter().collect();
        self.gaps = Some(Gaps { cause, state, items });
        self
    }

    /// Whether this finding means that the connector's output lacks some of the source's data. Such a finding fails a
    /// run even if the run has caught up.
    pub fn means_missing_data(&self) -> bool {
        use FindingKind::{IncompleteCopy, MissingInput, NeedsBackfill, RecordsLost};
        self.severity > Severity::Notice
            && matches!(
                self.kind,
                MissingInput | NeedsBackfill | IncompleteCopy | RecordsLost
            )
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.fix.as_str() {
            "" => f.write_str(&self.message),
            fix => write!(f, "{}: {fix}", self.message),
        }
    }
}

impl FindingKind {
    /// Returns the `code` that the API shows for a verdict reason of this kind.
    pub fn code(self) -> &'static str {
        match self {
            Self::MissingInput => "missing-input",
            Self::NeedsBackfill => "needs-backfill",
            Self::IncompleteCopy => "incomplete-copy",
            Self::RetainedLog => "retained-log",
            Self::Unavailable => "unavailable",
            Self::Setting => "setting",
            Self::RecordsLost => "records-lost",
            Self::CheckFailed => "check-failed",
            Self::NoProgress => "no-progress",
        }
    }
}
