//! Groups differences by field. Each group has a count and one example, so memory does not grow with the records.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use towpath_config::secrets::masked;
use towpath_wire::v1;

use crate::defaults::{SaferDefaults, Sign};

/// The most fields that get a group of their own. The keys of a map can make any number of fields.
const MAX_FIELDS: usize = 200;
const OTHER_FIELDS: &str = "other";
const MAX_PLACES: usize = 10;
const MAX_EXAMPLE_CHARS: usize = 400;

/// A field that differs in one record or row. A runtime that lacks the field has `None`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mismatch {
    pub(crate) field: String,
    pub(crate) connect: Option<Json>,
    pub(crate) towpath: Option<Json>,
}

impl Mismatch {
    pub(crate) fn new(field: impl Into<String>, connect: Option<Json>, towpath: Option<Json>) -> Self {
        Self {
            field: field.into(),
            connect,
            towpath,
        }
    }
}

/// Identifies the record or row of a [`Mismatch`].
pub(crate) struct Origin<'a> {
    /// The topic or table.
    pub(crate) place: &'a str,
    /// The partition and offset of a record in Kafka.
    pub(crate) position: Option<(i32, i64)>,
    pub(crate) key: Option<&'a Json>,
}

#[derive(Clone)]
pub(crate) struct Differences {
    ignored: Vec<String>,
    groups: BTreeMap<String, Group>,
}

#[derive(Clone)]
struct Group {
    count: u64,
    places: Vec<String>,
    example: v1::ShadowExample,
    /// The sign that all of the group's mismatches have.
    sign: Option<Sign>,
}

impl Differences {
    pub(crate) fn new(ignored: &[String]) -> Self {
        Self {
            ignored: ignored.to_vec(),
            groups: BTreeMap::new(),
        }
    }

    /// Counts the mismatches of one record or row, each field once.
    pub(crate) fn add(&mut self, origin: &Origin<'_>, mut mismatches: Vec<Mismatch>) {
        mismatches.sort_by(|one, other| one.field.cmp(&other.field));
        mismatches.dedup_by(|one, other| one.field == other.field);
        for mismatch in mismatches {
            self.add_times(origin, &mismatch, 1);
        }
    }

    pub(crate) fn add_times(&mut self, origin: &Origin<'_>, mismatch: &Mismatch, count: u64) {
        if count == 0
            || self
                .ignored
                .iter()
                .any(|ignored| is_within(&mismatch.field, ignored))
        {
            return;
        }

        let has_room = self.groups.len() < MAX_FIELDS || self.groups.contains_key(&mismatch.field);
        let field = if has_room { &mismatch.field } else { OTHER_FIELDS };
        let sign = Sign::of(mismatch);
        let group = self.groups.entry(field.to_owned()).or_insert_with(|| Group {
            count: 0,
            places: Vec::new(),
            example: example(origin, mismatch),
            sign: sign.clone(),
        });

        group.count += count;
        group.sign.take_if(|common| sign.as_ref() != Some(common));
        let is_new = !origin.place.is_empty() && !group.places.iter().any(|place| place == origin.place);
        if is_new && group.places.len() < MAX_PLACES {
            group.places.push(origin.place.to_owned());
        }
    }

    /// Returns the groups, the largest first.
    pub(crate) fn to_wire(&self, defaults: &SaferDefaults) -> Vec<v1::ShadowDifference> {
        let groups = self.groups.iter().map(|(field, group)| v1::ShadowDifference {
            field: field.clone(),
            count: group.count,
            places: group.places.clone(),
            example: Some(group.example.clone()),
            safer_default: group.sign.as_ref().and_then(|sign| defaults.explain(field, sign)),
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort_by_key(|group| std::cmp::Reverse(group.count));
        groups
    }
}

/// Whether `field` is `parent` or one of its subfields.
fn is_within(field: &str, parent: &str) -> bool {
    let rest = field.strip_prefix(parent);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn example(origin: &Origin<'_>, mismatch: &Mismatch) -> v1::ShadowExample {
    let texts = [&mismatch.connect, &mismatch.towpath].map(|side| side.as_ref().map(shown));

    // Begin long texts shortly before they diverge, so that the difference is not cut off.
    let common = match &texts {
        [Some(connect), Some(towpath)] => connect
            .chars()
            .zip(towpath.chars())
            .take_while(|(a, b)| a == b)
            .count(),
        _ => 0,
    };
    let start = if common < MAX_EXAMPLE_CHARS / 2 {
        0
    } else {
        common - MAX_EXAMPLE_CHARS / 8
    };
    let [connect, towpath] = texts.map(|text| text.map(|text| excerpt(&text, start)));

    v1::ShadowExample {
        place: match origin.position {
            Some((partition, offset)) => format!("{} {partition}:{offset}", origin.place),
            None => origin.place.to_owned(),
        },
        key: origin
            .key
            .filter(|key| !key.is_null())
            .map(|key| excerpt(&shown(key), 0)),
        connect,
        towpath,
    }
}

fn shown(json: &Json) -> String {
    masked(&json.to_string()).into_owned()
}

fn excerpt(text: &str, start: usize) -> String {
    let mut rest = text.chars().skip(start);
    let shown: String = rest.by_ref().take(MAX_EXAMPLE_CHARS).collect();
    let ellipsis = |is_cut: bool| if is_cut { "…" } else { "" };
    format!(
        "{}{shown}{}",
        ellipsis(start > 0),
        ellipsis(rest.next().is_some())
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ORIGIN: Origin<'_> = Origin {
        place: "orders",
        position: Some((1, 7)),
        key: None,
    };

    fn changed(field: &str) -> Mismatch {
        Mismatch::new(field, Some(json!(1)), Some(json!(2)))
    }

    fn counts(differences: &Differences) -> Vec<(String, u64)> {
        let groups = differences.to_wire(&SaferDefaults::default()).into_iter();
        groups.map(|group| (group.field, group.count)).collect()
    }

    #[test]
    fn ignored_field_includes_its_subfields_but_not_longer_names() {
        let mut differences = Differences::new(&["value.at".to_owned()]);

        differences.add(
            &ORIGIN,
            ["value.at", "value.at.day", "value.atom"].map(changed).into(),
        );

        assert_eq!(counts(&differences), [("value.atom".to_owned(), 1)]);
    }

    #[test]
    fn keys_of_a_map_make_a_limited_number_of_groups() {
        let mut differences = Differences::new(&[]);

        for key in 0..1_000 {
            differences.add(&ORIGIN, vec![changed(&format!("value.{key}"))]);
        }

        let counts = counts(&differences);
        assert_eq!((counts.len(), &counts[0]), (201, &("other".to_owned(), 800)));
    }

    #[test]
    fn example_of_long_texts_shows_where_they_differ() {
        let text = |end: &str| Some(json!(format!("{}{end}", "é".repeat(5_000))));

        let shown = example(&ORIGIN, &Mismatch::new("value", text("one"), text("two")));

        assert_eq!(shown.place, "orders 1:7");
        assert_eq!(shown.towpath.unwrap(), format!("…{}two\"", "é".repeat(50)));
    }
}
