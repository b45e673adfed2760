//! A linearizability checker for operations on independent keys. A history is linearizable if each operation can be
//! assigned an instant between its call and its return such that the resulting sequence is valid. It supports only
//! single-key create, put, update, delete and read operations.
//!
//! An operation with an unknown outcome may have taken effect at any time after its call, or never.

mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use self::search::Search;

/// The requested operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action<V> {
    /// Succeeds only if there is no value.
    Create(V),
    /// Succeeds whether or not there is a value.
    Put(V),
    /// Succeeds only if there is a value.
    Update(V),
    /// Succeeds only if there is a value.
    Delete,
    Read,
}

/// The response to an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<V> {
    /// The operation took effect.
    Done,
    /// The result of a read. `None` means that there is no value.
    Found(Option<V>),
    /// The condition of a create, update or delete did not hold.
    Refused,
    /// The operation had no effect, and reveals nothing about the value.
    Failed,
    /// The outcome is unknown, because there was no response or an inconclusive one.
    Unknown,
}

/// One operation. All times must come from the same clock, in any unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<V> {
    pub action: Action<V>,
    pub answer: Answer<V>,
    pub invoked: u64,
    /// When the response arrived. Ignored if the answer is [`Answer::Unknown`].
    pub returned: u64,
}

/// The operations on each key, in any order.
pub type History<V> = BTreeMap<String, Vec<Operation<V>>>;

/// Why a history is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// There is no valid order. The longest valid beginning has `explained` operations with a known answer.
    NotLinearizable { explained: usize },
    /// The search reached its limit.
    Undecided,
}

/// A key for whose operations no valid order was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryError<V> {
    pub key: String,
    /// The key's operations, sorted by invocation time.
    pub operations: Vec<Operation<V>>,
    pub verdict: Verdict,
}

impl<V: Debug> fmt::Display for HistoryError<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        match self.verdict {
            Verdict::NotLinearizable { explained } => writeln!(
                f,
                "the history of \"{key}\" is not linearizable: no order explains more than {explained} of these operations"
            )?,
            Verdict::Undecided => writeln!(
                f,
                "the history of \"{key}\" has too many orders to check: let fewer of these writes overlap"
            )?,
        }

        for operation in &self.operations {
            let Operation {
                action,
                answer,
                invoked,
                returned,
            } = operation;
            writeln!(f, "  {invoked}..{returned} {action:?} -> {answer:?}")?;
        }
        Ok(())
    }
}

impl<V: Debug> std::error::Error for HistoryError<V> {}

/// Checks that a history is linearizable.
///
/// # Errors
/// Returns the first key whose operations have no valid order, or too many orders to check.
pub fn check<V: Clone + Eq + Debug>(history: &History<V>) -> Result<(), HistoryError<V>> {
    for (key, operations) in history {
        let mut operations = operations.clone();
        operations.retain(says_something);
        operations.sort_by_key(|operation| operation.invoked);
        if let Err(verdict) = Search::new(&operations).run() {
            return Err(HistoryError {
                key: key.clone(),
                operations,
                verdict,
            });
        }
    }
    Ok(())
}

fn says_something<V: PartialEq>(operation: &Operation<V>) -> bool {
    match operation.answer {
        Answer::Done | Answer::Found(_) | Answer::Refused => true,
        Answer::Failed => false,
        Answer::Unknown => operation.action != Action::Read,
    }
}
