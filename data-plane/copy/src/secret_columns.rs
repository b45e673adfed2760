//! Finds the columns that are named like secrets, so that a pipeline's checks can report them. It reads no values.

use crate::messages::{Column, Name, Table, TypeKind};

/// The most columns that are reported, which keeps the advised option short enough to paste.
const MAX_COLUMNS: usize = 50;

/// The endings of a secret's name, as whole words.
const SECRETS: [&str; 19] = [
    "access_key",
    "activation_key",
    "api_key",
    "apikey",
    "auth_key",
    "backup_codes",
    "credentials",
    "encryption_key",
    "passcode",
    "passphrase",
    "passwd",
    "private_key",
    "pwd",
    "recovery_codes",
    "secret",
    "secret_key",
    "signing_key",
    "token",
    "user_pass",
];
/// The words after a secret's name that only say how it is stored.
const ENCODINGS: [&str; 8] = [
    "ciphertext",
    "digest",
    "enc",
    "encrypted",
    "hash",
    "hashed",
    "salt",
    "sha256",
];
/// The endings of names that grant no access.
const HARMLESS: [&str; 6] = [
    "continuation_token",
    "idempotency_token",
    "lock_token",
    "next_token",
    "page_token",
    "sync_token",
];

/// Returns the qualified names of the tables' secret columns for which `is_exposed` is true.
pub fn find<'a>(
    tables: impl IntoIterator<Item = &'a Table>,
    is_exposed: impl Fn(&Name, &str) -> bool,
) -> Vec<String> {
    let mut found = Vec::new();
    for table in tables {
        let Some(name) = &table.name else {
            continue;
        };
        let secrets = table.columns.iter().filter(|column| {
            can_hold_secret(column) && is_secret_name(&column.name) && is_exposed(name, &column.name)
        });
        found.extend(secrets.map(|column| format!("{}.{}.{}", name.schema, name.name, column.name)));
    }

    found.sort();
    found.truncate(MAX_COLUMNS);
    found
}

/// Whether the column's type can hold a secret. A flag such as `has_password` cannot.
fn can_hold_secret(column: &Column) -> bool {
    let kinds = [TypeKind::Text, TypeKind::Binary, TypeKind::Json, TypeKind::Uuid];
    column
        .r#type
        .as_ref()
        .is_some_and(|own| kinds.contains(&own.kind()))
}

fn is_secret_name(name: &str) -> bool {
    let name = snake_case(name);
    let mut stem = name.as_str();
    while let Some((rest, _)) = stem.rsplit_once('_').filter(|(_, last)| ENCODINGS.contains(last)) {
        stem = rest;
    }

    let is_ending = |ending: &&str| {
        let rest = stem.strip_suffix(*ending);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('_'))
    };
    stem.ends_with("password") || (SECRETS.iter().any(is_ending) && !HARMLESS.iter().any(is_ending))
}

fn snake_case(name: &str) -> String {
    let mut words = String::new();
    let mut follows_lower_case = false;
    for character in name.chars() {
        if follows_lower_case && character.is_uppercase() {
            words.push('_');
        }
        follows_lower_case = character.is_lowercase();
        words.push(if character.is_alphanumeric() {
            character.to_ascii_lowercase()
        } else {
            '_'
        });
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_of_common_applications_are_recognized_without_their_metadata() {
        let secrets = "password password_hash encrypted_password password_digest PasswordHash user_newpassword \
            user_pass user_activation_key reset_password_token remember_token refreshToken api_key APIKey \
            otp_secret two_factor_recovery_codes client_secret_ciphertext aws_secret_access_key";
        for name in secrets.split(' ') {
            assert!(is_secret_name(name), "{name}");
        }

        let others = "password_changed_at password_hint token_type token_id next_page_token secretary tokens \
            boarding_pass content_hash hash cache_key public_key meta_key secret_name";
        for name in others.split(' ') {
            assert!(!is_secret_name(name), "{name}");
        }
    }
}
