//! Masks the secrets known to this process. The list of secrets is global because the log is.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

use indexmap::IndexMap;

use super::{DISTINCTIVE_BYTES, SecretScope};

/// The minimum length of a masked secret. Shorter values, such as `true` or a port, occur in too many messages.
pub(super) const SHORTEST_BYTES: usize = 6;
/// Limits on how many secrets stay masked after their last use. They stay masked because a stopped plugin's threads may
/// still log them.
const MAX_UNUSED: usize = 256;
const MAX_UNUSED_BYTES: usize = 1024 * 1024;

/// Maps each secret to its replacement text, oldest first.
type Known = IndexMap<Arc<Secret>, String>;

#[derive(PartialEq, Eq, Hash)]
struct Secret {
    text: Box<str>,
    /// The scope that owns the secret. `None` for the worker's own secrets, which are masked in every scope.
    scope: Option<SecretScope>,
}

static KNOWN: LazyLock<RwLock<Known>> = LazyLock::new(RwLock::default);

/// A guard that keeps a set of secrets masked until it is dropped.
#[derive(Clone, Default)]
pub struct Masking(HashSet<Arc<Secret>>);

impl Masking {
    pub(super) fn add(&mut self, secret: &str, shown: &str) {
        let secret = secret.trim();
        if secret.len() < SHORTEST_BYTES || secret == shown {
            return;
        }
        // The replacement must not contain the secret, because text can be masked twice, as when a status is logged.
        let shown = if shown.contains(secret) {
            super::HIDDEN
        } else {
            shown
        };
        let quoted = [format!("{secret:?}"), serde_json::Value::from(secret).to_string()];
        let escaped = quoted.iter().filter_map(|text| text.get(1..text.len() - 1));
        let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
        for form in escaped.chain([secret]) {
            let entry = known.entry(Arc::new(Secret {
                text: form.into(),
                scope: SecretScope::current(),
            }));
            self.0.insert(Arc::clone(entry.key()));
            entry.or_insert_with(|| shown.to_owned());
        }
    }

    pub fn merge(&mut self, mut other: Self) {
        self.0.extend(other.0.drain());
    }
}

impl Drop for Masking {
    fn drop(&mut self) {
        if self.0.is_empty() {
            return;
        }
        let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
        let is_unused = |secret: &Arc<Secret>| Arc::strong_count(secret) == 1;
        let unused = known.keys().filter(|secret| is_unused(secret));
        let (mut count, mut bytes) = unused.fold((0, 0), |(count, bytes), secret| {
            (count + 1, bytes + secret.text.len())
        });
        known.retain(|secret, _| {
            let goes = is_unused(secret) && (count > MAX_UNUSED || bytes > MAX_UNUSED_BYTES);
            if goes {
                count -= 1;
                bytes -= secret.text.len();
            }
            !goes
        });
        // Release the secrets while holding the lock, so that the number of unused ones is stable during a count.
        self.0.clear();
    }
}

impl std::fmt::Debug for Masking {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Masking").finish_non_exhaustive()
    }
}

/// Replaces each password with `[hidden]` and each config provider value with its reference. Inside a [`SecretScope`],
/// the secrets of other scopes are ignored.
pub fn masked(text: &str) -> Cow<'_, str> {
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    let mut found = Vec::new();
    let scope = SecretScope::current();
    let applies = |secret: &Secret| scope.is_none() || secret.scope.is_none() || secret.scope == scope;
    for (secret, shown) in known
        .iter()
        .filter(|(secret, _)| applies(secret) && text.contains(&*secret.text))
    {
        for (start, secret) in text.match_indices(&*secret.text) {
            let range = start..start + secret.len();
            if !is_part_of_name(text.as_bytes(), range.clone()) {
                found.push((range, shown.as_str()));
            }
        }
    }
    if found.is_empty() {
        Cow::Borrowed(text)
    } else {
        Cow::Owned(replaced(text, found))
    }
}

/// Returns whether the match at `range` is only part of a longer name. Masking such a match, as in `jdbc:[hidden]ql` or
/// `io.[hidden].connect`, would let the reader guess the password.
fn is_part_of_name(text: &[u8], range: Range<usize>) -> bool {
    let before = &text[..range.start];
    let secret = &text[range.clone()];
    let after = &text[range.end..];
    let word_continues = after.first().is_some_and(u8::is_ascii_alphanumeric);
    let is_package = secret.iter().all(u8::is_ascii_lowercase)
        && matches!(before, [.., b'a'..=b'z', b'.'])
        && matches!(after, [b'.', next, ..] if next.is_ascii_alphabetic());
    is_package || (word_continues && secret.len() < DISTINCTIVE_BYTES)
}

/// Replaces the given ranges. If ranges overlap, the earliest wins, and then the longest.
pub(super) fn replaced(text: &str, mut found: Vec<(Range<usize>, &str)>) -> String {
    found.sort_by_key(|(range, _)| (range.start, Reverse(range.end)));
    let mut out = String::new();
    let mut done = 0;
    for (range, shown) in found {
        if let Some(before) = text.get(done..range.start) {
            out.extend([before, shown]);
            done = range.end;
        }
    }
    out.extend(text.get(done..));
    out
}
