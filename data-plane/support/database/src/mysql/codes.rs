//! Classifies the server's errors by their number and SQLSTATE.

/// Whether the server is shutting down or has closed the connection.
pub fn is_disconnected(code: u16, state: &str) -> bool {
    // Shutdown in progress, normal shutdown, aborted and killed connections, not available yet, idle too long.
    const CODES: [u16; 11] = [1053, 1077, 1079, 1152, 1184, 1927, 2006, 2013, 3168, 3169, 4031];
    CODES.contains(&code) || state.starts_with("08")
}

/// Whether the error is transient, so that the same statement may succeed later.
pub fn is_transient(code: u16, state: &str) -> bool {
    const CODES: [&[u16]; 5] = [
        // Out of disk space, temporary files or tables, memory, or threads.
        &[1021, 1037, 1038, 1041, 1114, 1135, 1878],
        // Too many connections, statements or transactions, or an account's hourly limit was reached.
        &[1040, 1203, 1226, 1461, 1637],
        // Lock wait timeout, too many locks, deadlock, an aborted or NOWAIT lock, or a concurrently changed row.
        &[1020, 1205, 1206, 1213, 1689, 3572],
        // The statement was interrupted or took too long.
        &[1180, 1317, 1969, 3024],
        // The table definition changed, or the storage engine reported a temporary error.
        &[1297, 1412, 1615],
    ];
    is_disconnected(code, state) || CODES.iter().any(|codes| codes.contains(&code)) || state.starts_with("40")
}
