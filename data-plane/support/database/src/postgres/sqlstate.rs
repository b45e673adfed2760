//! Classifies PostgreSQL's error codes.

/// Whether the connection is unusable, but a new one may work.
pub fn is_disconnected(state: &str) -> bool {
    state.starts_with("08")
        // The server is stopping or starting, or it closed the connection, possibly after a transaction or idle
        // timeout.
        || matches!(state, "57P01" | "57P02" | "57P03" | "57P05" | "25P03" | "25P04")
        // The transaction has failed, or a pooler switched to a connection with different prepared statements.
        || matches!(state, "25P02" | "26000" | "42P05")
}

/// Whether the error is transient, so that the same statement may succeed later.
pub fn is_transient(state: &str) -> bool {
    // A missing file is permanent.
    let is_missing_file = state == "58P01";
    // Transaction conflicts, insufficient resources, locks and object states, and system errors.
    let is_of_class = ["40", "53", "55", "58"]
        .iter()
        .any(|class| state.starts_with(class));
    (is_of_class && !is_missing_file)
        // Operator intervention, a cancelled statement, or a snapshot that is too old.
        || matches!(state, "57000" | "57014" | "72000")
        // Foreign server errors for memory, replies and connections. The other codes mean invalid tables or options.
        || matches!(state, "HV000" | "HV001" | "HV00L" | "HV00M" | "HV00N")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqlstates_are_classified_as_disconnected_transient_or_permanent() {
        for state in ["57P01", "57P03", "08006", "25P03", "25P04", "26000"] {
            assert!(is_disconnected(state), "{state}");
        }
        for state in ["40001", "40P01", "53300", "55P03", "55000", "57014", "HV00N"] {
            assert!(is_transient(state) && !is_disconnected(state), "{state}");
        }
        for state in [
            "42P01", "42601", "42703", "42501", "22P02", "57P04", "58P01", "HV00R",
        ] {
            assert!(!is_transient(state) && !is_disconnected(state), "{state}");
        }
    }
}
