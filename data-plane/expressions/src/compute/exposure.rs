//! Refuses a record in which a field that the configuration hides would remain, at another path than the one it names.

use std::sync::Arc;

use towpath_connect::{ConnectorError, Result};

use super::assignment::Assignment;
use super::target::{Target, is_row};
use crate::context::Context;
use crate::path::{Input, Path, Root, Side};

/// The headers in which Debezium repeats the other key of an update that changes it.
pub(super) const KEY_HEADERS: [&str; 2] = ["__debezium.oldkey", "__debezium.newkey"];

#[derive(Debug)]
pub(super) struct Exposure {
    /// The record must not have this path, unless it has `intended` too.
    exposed: Path,
    intended: Option<Path>,
    message: String,
}

impl Exposure {
    pub(super) fn find_all(assignments: &[Arc<Assignment>], removals: &[Target]) -> Vec<Self> {
        let assigned = assignments
            .iter()
            .map(|one| (&one.target, one.expression.reads.has_hmac));
        let changed = || {
            assigned
                .clone()
                .chain(removals.iter().map(|target| (target, false)))
        };

        let mut found = Vec::new();
        for (target, is_hashed) in changed() {
            let column = match target {
                Target::Field(Side::Value, names)
                    if let [row, column] = &names[..]
                        && &**row == "after" =>
                {
                    column
                }
                Target::Field(Side::Value, names)
                    if let [column] = &names[..]
                        && is_hashed =>
                {
                    column
                }
                _ => continue,
            };
            let in_key = Target::Field(Side::Key, vec![Arc::clone(column)]);
            if !changed().any(|(other, _)| other.contains(&in_key)) {
                found.push(Self {
                    exposed: path(Side::Key, vec![Arc::clone(column)]),
                    intended: None,
                    message: format!(
                        "`{target}` is changed or removed, but the key has that field too; apply the rule to it with \
                         `set.{in_key}`, reading `{in_key}`, or keep it with `set.{in_key}={in_key}`"
                    ),
                });
            }
        }

        for target in removals {
            if let Target::Field(Side::Value, names) = target {
                let is_left = |exposed: &Vec<Arc<str>>| {
                    !removals.contains(&Target::Field(Side::Value, exposed.clone()))
                };
                found.extend(
                    other_shapes(names)
                        .into_iter()
                        .filter(is_left)
                        .map(|exposed| Self::misplaced(target, names, exposed)),
                );
            }
        }
        found
    }

    fn misplaced(target: &Target, names: &[Arc<str>], exposed: Vec<Arc<str>>) -> Self {
        let meant = Target::Field(Side::Value, exposed.clone());
        Self {
            message: format!(
                "`remove` has `{target}`, but the record has that field as `{meant}`; remove that instead"
            ),
            // For a row, test only its name, because it is null in some events.
            intended: Some(path(Side::Value, names[..1].to_vec())),
            exposed: path(Side::Value, exposed),
        }
    }

    pub(super) fn check(&self, input: Input<'_>, context: &Context<'_>) -> Result<()> {
        let has = |path: &Path| path.resolve(input, context).is_ok();
        if has(&self.exposed) && !self.intended.as_ref().is_some_and(has) {
            return Err(ConnectorError::data(&self.message));
        }
        Ok(())
    }
}

fn path(side: Side, names: Vec<Arc<str>>) -> Path {
    Path {
        root: Root::Side(side),
        names,
    }
}

/// Returns where a column would be in a flattened record, or where a flat record's field would be in a change event.
fn other_shapes(names: &[Arc<str>]) -> Vec<Vec<Arc<str>>> {
    match names {
        [_] if is_row(Side::Value, names) => Vec::new(),
        [_, column @ ..] if is_row(Side::Value, names) => vec![column.to_vec()],
        _ => ["after", "before"]
            .map(|row| [&[row.into()], names].concat())
            .into(),
    }
}
