//! The order of plugin versions.

use std::cmp::Ordering;

/// Compares two versions as Maven does: part by part, numbers as numbers, `alpha` … `snapshot` before the release and
/// `sp` and other words after it; a missing part is 0.
pub fn compare_versions(one: &str, other: &str) -> Ordering {
    let one = parts(one);
    let other = parts(other);
    let release = Piece::Number(0);
    (0..one.len().max(other.len()))
        .map(|index| {
            let one = one.get(index).unwrap_or(&release);
            let other = other.get(index).unwrap_or(&release);
            one.rank().cmp(&other.rank())
        })
        .find(|order| *order != Ordering::Equal)
        .unwrap_or(Ordering::Equal)
}

#[derive(Debug)]
enum Piece {
    Number(u64),
    Word(String),
}

const BEFORE_THE_RELEASE: [&str; 5] = ["alpha", "beta", "milestone", "rc", "snapshot"];

impl Piece {
    /// The sort key: pre-release qualifiers, then the release itself (0), then `sp`, other words, and numbers.
    fn rank(&self) -> (usize, u64, &str) {
        let release = BEFORE_THE_RELEASE.len();
        match self {
            Self::Number(0) => (release, 0, ""),
            Self::Number(number) => (release + 3, *number, ""),
            Self::Word(word) => match BEFORE_THE_RELEASE.iter().position(|known| known == word) {
                Some(place) => (place, 0, ""),
                None if matches!(word.as_str(), "" | "ga" | "final" | "release") => (release, 0, ""),
                None if word == "sp" => (release + 1, 0, ""),
                None => (release + 2, 0, word),
            },
        }
    }
}

/// Splits at `.` and `-` and between digits and letters.
fn parts(version: &str) -> Vec<Piece> {
    let mut pieces: Vec<String> = vec![String::new()];
    let mut last = None;
    for c in version.to_lowercase().chars() {
        let kind = (c.is_ascii_digit(), matches!(c, '.' | '-'));
        if last.is_some_and(|last| last != kind) || kind.1 {
            pieces.push(String::new());
        }
        if !kind.1
            && let Some(piece) = pieces.last_mut()
        {
            piece.push(c);
        }
        last = Some(kind);
    }

    pieces
        .into_iter()
        .filter(|piece| !piece.is_empty())
        .map(|piece| match piece.parse() {
            Ok(number) => Piece::Number(number),
            Err(_) => Piece::Word(piece),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_as_maven_orders_them() {
        let ascending = [
            "1-alpha",
            "1-beta-2",
            "1-rc1",
            "1-SNAPSHOT",
            "1",
            "1-sp",
            "1-xyz",
            "1.1",
            "1.2",
            "1.10",
            "2",
        ];
        for pair in ascending.windows(2) {
            assert_eq!(compare_versions(pair[0], pair[1]), Ordering::Less, "{pair:?}");
        }
        assert_eq!(compare_versions("1.0.0", "1"), Ordering::Equal);
        assert_eq!(compare_versions("1.0-final", "1"), Ordering::Equal);
    }
}
