//! Decides whether `synchronous_standby_names` lets the server choose the connector as a synchronous standby.

/// The setting, or null on a standby, where it has no effect.
pub(crate) const STANDBY_NAMES: &str = "CASE WHEN NOT pg_catalog.pg_is_in_recovery() \
    THEN pg_catalog.current_setting('synchronous_standby_names') END";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StandbyMatch {
    Unlisted,
    Wildcard,
    /// The setting has the connector's `application_name`, so commits are meant to wait for it.
    Named,
}

impl StandbyMatch {
    pub(crate) fn new(setting: &str, application_name: &str) -> Self {
        let mut is_quoted = false;
        let words = setting.split(|character: char| {
            is_quoted ^= character == '"';
            !is_quoted && (character.is_whitespace() || "(),".contains(character))
        });
        let mut found = Self::Unlisted;
        for word in words.filter(|word| !word.is_empty()) {
            let unquoted = word.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
            let name = unquoted.unwrap_or(word).replace("\"\"", "\"");
            if name == "*" {
                found = Self::Wildcard;
            } else if name.eq_ignore_ascii_case(application_name) {
                return Self::Named;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::StandbyMatch::{self, Named, Unlisted, Wildcard};

    #[test]
    fn names_match_as_on_the_server() {
        for (setting, name, expected) in [
            ("", "", Unlisted),
            ("a, towpath2", "towpath", Unlisted),
            (r#""a*", "b, *, towpath""#, "towpath", Unlisted),
            ("*", "towpath", Wildcard),
            ("ANY 1(*)", "towpath", Wildcard),
            (r#"FIRST 2 (a,"*")"#, "towpath", Wildcard),
            ("2 (*, TowPath)", "towpath", Named),
            (r#""my ""copy""""#, r#"My "copy""#, Named),
        ] {
            assert_eq!(StandbyMatch::new(setting, name), expected, "{setting}");
        }
    }
}
