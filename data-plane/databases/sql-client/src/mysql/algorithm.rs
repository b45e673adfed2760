//! Keeps `ALTER TABLE` from rebuilding a table in place. Since MySQL 8.0.27, such a rebuild can lose rows while deleted ones
//! are purged (MySQL bugs 113812 and 115608).

/// The clause for an instant alteration. MariaDB and earlier versions of MySQL ignore such versioned comments.
const INSTANT: &str = " /*!80027 , ALGORITHM = INSTANT */";
const COPY: &str = " /*!80027 , ALGORITHM = COPY */";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// The server chooses the algorithm. It never rebuilds in place for a rename, a type change or an ordinary index.
    Default,
    /// For adding and dropping columns, which only some tables and versions can do instantly.
    InstantOrCopy,
    Copy,
}

impl Algorithm {
    /// Completes an `ALTER TABLE` statement.
    pub fn statement(self, sql: &str) -> String {
        match self {
            Self::Default => sql.to_owned(),
            Self::InstantOrCopy => format!("{sql}{INSTANT}"),
            Self::Copy => format!("{sql}{COPY}"),
        }
    }

    /// Returns the statement to try if the server rejects the first one. It does not depend on the error, because the
    /// error codes for an unsupported instant alteration vary by cause and version.
    pub fn fallback(self, sql: &str) -> Option<String> {
        (self == Self::InstantOrCopy).then(|| Self::Copy.statement(sql))
    }
}
