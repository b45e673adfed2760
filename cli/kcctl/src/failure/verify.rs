//! The ways in which `verify` ends without finding a copy equal or different.

use towpath_rest::shell_word;

/// Why a verification has no result. The fields are sanitized.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("connector \"{name}\" has no verification")]
    NoneYet { name: String },
    #[error("connector \"{name}\" has no verification in progress")]
    NoneInProgress { name: String },
    #[error("connector \"{name}\" was recreated during verification {number}")]
    Replaced { name: String, number: u64 },
    #[error("interrupted; a verification of connector \"{name}\" may still be in progress")]
    Interrupted { name: String },
    #[error("sink \"{sink}\" has no verification")]
    NoneForSink { sink: String, command: String },
    #[error("stopped before all targets were compared")]
    TargetsSkipped,
    /// A sink must be named. Holds the command for each sink.
    #[error("an ordered copy is compared only with a target, so `--sink` is required")]
    NeedsSink(Vec<String>),
    /// `outcome` completes the sentence, such as "was cancelled".
    #[error("verification {number} {outcome}")]
    Undecided {
        number: u64,
        outcome: String,
        hint: String,
    },
}

impl VerifyError {
    pub(super) fn hint(&self) -> String {
        match self {
            Self::NoneYet { name } | Self::Replaced { name, .. } => {
                format!("`kcctl verify {}` starts one", shell_word(name))
            }
            Self::NoneInProgress { name } => {
                format!("`kcctl verify {} --last` shows the latest one", shell_word(name))
            }
            Self::Interrupted { name } => format!(
                "`kcctl verify {0} --last` follows it, and `kcctl verify {0} --cancel` cancels it",
                shell_word(name)
            ),
            Self::NoneForSink { command, .. } => format!("`{command}` starts one"),
            Self::TargetsSkipped => "repeat the command, or choose one target with `--sink`".to_owned(),
            Self::NeedsSink(commands) => format!("run `{}`", commands.join("` or `")),
            Self::Undecided { hint, .. } => hint.clone(),
        }
    }
}
