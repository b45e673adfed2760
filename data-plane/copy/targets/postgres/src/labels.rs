//! Plans the changes to an enum's labels.
//!
//! A transaction cannot use a label that it added, but can use one that it renamed. So a label is first added under a
//! placeholder name, in an earlier transaction if necessary. The transaction that needs the label then renames it.

use std::collections::BTreeMap;

use towpath_copy::messages::Label;
use towpath_sql_target::names::PREFIX;

use crate::sql::literal;

/// An enum in the target. The methods return `ALTER TYPE` clauses, which the caller must run.
#[derive(Debug, Default)]
pub(super) struct Labels {
    /// The labels, in sort order.
    pub(super) texts: Vec<String>,
    /// Maps the source's label IDs to the labels that the sink last wrote.
    pub(super) known: BTreeMap<u64, String>,
}

fn placeholder(label: &Label) -> String {
    format!("{PREFIX}{}", label.id)
}

impl Labels {
    /// Whether the enum has all these labels, in this order.
    pub(super) fn covers(&self, wanted: &[Label]) -> bool {
        let mut texts = self.texts.iter();
        wanted.iter().all(|label| texts.any(|text| *text == label.text))
    }

    /// Whether the enum can become `wanted` just by adding labels.
    pub(super) fn can_grow_to(&self, wanted: &[Label]) -> bool {
        let mut wanted = wanted.iter();
        self.texts
            .iter()
            .all(|text| wanted.any(|label| *text == label.text || *text == placeholder(label)))
    }

    pub(super) fn add(&mut self, wanted: &[Label]) -> Vec<String> {
        // If the enum already has the wanted labels, adopt them: another sink that shares the type may have made the
        // change.
        if self.covers(wanted) {
            self.known
                .extend(wanted.iter().map(|label| (label.id, label.text.clone())));
        }
        self.known.retain(|_, text| self.texts.contains(text));

        let mut clauses = Vec::new();
        let mut next = 0;
        for label in wanted {
            let is_unclaimed =
                self.texts.contains(&label.text) && !self.known.values().any(|text| *text == label.text);
            let text = if is_unclaimed {
                label.text.clone()
            } else {
                placeholder(label)
            };

            let text = &*self.known.entry(label.id).or_insert(text);
            if let Some(at) = self.texts.iter().position(|other| other == text) {
                next = at;
            } else {
                let position = self
                    .texts
                    .get(next)
                    .map(|next| format!(" BEFORE {}", literal(next)));
                clauses.push(format!(
                    "ADD VALUE {}{}",
                    literal(text),
                    position.unwrap_or_default()
                ));
                self.texts.insert(next, text.clone());
            }
            next += 1;
        }
        clauses
    }

    /// Renames labels through their placeholders, because two labels can swap names. Call [`Self::add`] first.
    pub(super) fn rename(&mut self, wanted: &[Label]) -> Vec<String> {
        let clause = |from: &str, to: &str| format!("RENAME VALUE {} TO {}", literal(from), literal(to));
        let mut first = Vec::new();
        let mut second = Vec::new();
        for label in wanted {
            if let Some(old) = self
                .known
                .insert(label.id, label.text.clone())
                .filter(|old| *old != label.text)
            {
                let placeholder = placeholder(label);
                first.extend((old != placeholder).then(|| clause(&old, &placeholder)));
                second.push(clause(&placeholder, &label.text));
            }
        }
        [first, second].concat()
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    /// Applies a clause as the server does. An added label takes its ID from its placeholder.
    fn apply(server: &mut Vec<Label>, clause: &str) {
        let texts: Vec<_> = clause.split('\'').skip(1).step_by(2).collect();
        let find = |text: &str| server.iter().position(|label| label.text == text);
        if clause.starts_with("ADD") {
            assert_eq!(find(texts[0]), None, "{clause}");
            let at = texts.get(1).map_or(server.len(), |next| find(next).unwrap());
            let id = texts[0].strip_prefix(PREFIX).unwrap().parse().unwrap();
            server.insert(
                at,
                Label {
                    id,
                    text: texts[0].to_owned(),
                },
            );
        } else {
            assert_eq!(find(texts[1]), None, "{clause}");
            let at = find(texts[0]).unwrap();
            server[at].text = texts[1].to_owned();
        }
    }

    #[test]
    fn labels_keep_their_identity_and_order_when_two_sinks_share_an_enum() {
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut source = Vec::<Label>::new();
            let mut server = Vec::<Label>::new();
            let mut sinks = [Labels::default(), Labels::default()];
            for id in 0..6 {
                if random.random() {
                    source.insert(
                        random.random_range(0..=source.len()),
                        Label {
                            id,
                            text: String::new(),
                        },
                    );
                }

                let mut texts = ["a", "b", "c", "d", "e", "f"];
                texts.shuffle(&mut random);
                for (label, text) in source.iter_mut().zip(texts) {
                    label.text = text.to_owned();
                }

                // First one sink adds the placeholders. Then both sinks rename them, in random order.
                for is_reserving in [true, false] {
                    sinks.shuffle(&mut random);
                    for sink in &mut sinks[usize::from(is_reserving)..] {
                        sink.texts = server.iter().map(|label| label.text.clone()).collect();
                        let mut clauses = sink.add(&source);
                        if !is_reserving {
                            assert_eq!(clauses, [""; 0], "seed {seed}");
                            clauses = sink.rename(&source);
                        }
                        clauses.iter().for_each(|clause| apply(&mut server, clause));
                    }
                }
                assert_eq!(server, source, "seed {seed}");
            }
        }
    }
}
