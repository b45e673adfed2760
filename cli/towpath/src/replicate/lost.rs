//! `--remove` for a pipeline whose files are lost or damaged. The generated name of its slot and publication shows in the
//! source that they are the pipeline's.

use std::collections::BTreeMap;

use towpath_connect::{ConfigMap, ConnectorError};
use towpath_pipelines::{LeftoverSearch, SourceUrlError, is_generated_name};
use towpath_raft::{DiskError, OpenError};
use towpath_server::StartError;

use super::copy::LocalCopy;
use crate::planes::PlanesError;
use crate::printer::Printer;

#[derive(Debug, thiserror::Error)]
pub(super) enum RemovalError {
    #[error(
        "nothing was removed: the pipeline's files are missing or damaged; check NAME and `--data-dir`, or add `--from` \
         to drop its replication slot without them"
    )]
    NoSource,
    #[error(
        "nothing was removed: the pipeline's files are missing or damaged, and it leaves nothing in a MySQL or MariaDB \
         source; to keep a later run from overwriting the copy, remove the sink's state, whose name starts with \
         `_towpath`, from the target"
    )]
    NoSlot,
    #[error(transparent)]
    Url(#[from] SourceUrlError),
    #[error("nothing was removed: the source cannot be read")]
    List(#[source] ConnectorError),
    #[error(
        "nothing was removed: neither the data directory nor the source has a pipeline of this name; check NAME, \
         `--data-dir` and `--from`"
    )]
    NotFound,
    #[error(
        "nothing was removed: the replication slot {0} is in use, so the pipeline still runs; stop it, and repeat this \
         command"
    )]
    Active(String),
    #[error(
        "nothing was removed: the source has {0}, which was created for another `--to`; if it is this pipeline's, omit \
         `--to`"
    )]
    OtherTarget(String),
    #[error(
        "nothing was removed: several pipelines of this name read the source: {}; add the pipeline's first `--to`, or \
         run `SELECT pg_drop_replication_slot('SLOT'); DROP PUBLICATION SLOT;` there with one of these names",
        .0.join(", ")
    )]
    Ambiguous(Vec<String>),
    #[error("could not remove {what}; as its owner or a superuser, run `{statement}` in the source")]
    Drop {
        what: String,
        statement: String,
        source: Box<ConnectorError>,
    },
}

/// Whether the control plane did not start because its files cannot be decoded.
pub(super) fn is_damage(error: &PlanesError) -> bool {
    let PlanesError::ControlPlane(StartError::Store { source, .. }) = error else {
        return false;
    };
    matches!(
        **source,
        OpenError::Disk(DiskError::Corrupt { .. } | DiskError::Damaged { .. } | DiskError::Panicked { .. })
            | OpenError::Load(_)
            | OpenError::Replay(_)
    )
}

/// Drops the pipeline's slot and publication in the source of `--from`.
pub(super) async fn remove_leftovers(copy: &LocalCopy, printer: &mut Printer) -> Result<(), RemovalError> {
    let request = copy.removal_request().ok_or(RemovalError::NoSource)?;
    let Some(search) = LeftoverSearch::from_request(&request)? else {
        return Err(RemovalError::NoSlot);
    };

    let settings = search
        .config
        .iter()
        .filter_map(|(key, value)| Some((key, value?)));
    let config = ConfigMap::from_iter(settings);
    let names = postgres::list(&config).await.map_err(RemovalError::List)?;
    let name = choose(copy.name(), search.exact_name.as_deref(), names)?;
    postgres::remove(&config, &name, printer).await
}

/// Chooses the pipeline's name among the source's `names`, each with whether its slot has a reader.
fn choose(
    pipeline: &str,
    exact: Option<&str>,
    mut names: BTreeMap<String, bool>,
) -> Result<String, RemovalError> {
    names.retain(|name, _| is_generated_name(pipeline, name));
    if let Some(exact) = exact.filter(|exact| names.contains_key(*exact)) {
        names.retain(|name, _| name == exact);
    }
    if names.len() > 1 {
        return Err(RemovalError::Ambiguous(names.into_keys().collect()));
    }

    match names.pop_first() {
        None => Err(RemovalError::NotFound),
        Some((name, true)) => Err(RemovalError::Active(name)),
        Some((name, false)) if exact.is_some_and(|exact| exact != name) => {
            Err(RemovalError::OtherTarget(name))
        }
        Some((name, false)) => Ok(name),
    }
}

#[cfg(feature = "postgres-cdc")]
mod postgres {
    use towpath_worker::postgres_leftovers::Leftover;
    pub(super) use towpath_worker::postgres_leftovers::list;

    use super::{ConfigMap, Printer, RemovalError};

    pub(super) async fn remove(
        config: &ConfigMap,
        name: &str,
        printer: &mut Printer,
    ) -> Result<(), RemovalError> {
        let leftover = Leftover::new(config, name);
        for resource in leftover.resources().map_err(RemovalError::List)? {
            let what = format!("{} {}", resource.kind, resource.name);
            match leftover.drop_resource(&resource).await {
                Ok(true) => printer.line(&format!("Removed {what}")),
                Ok(false) => {}
                Err(error) => {
                    return Err(RemovalError::Drop {
                        what,
                        statement: resource.drop_statement,
                        source: Box::new(error),
                    });
                }
            }
        }
        Ok(())
    }
}

#[cfg(not(feature = "postgres-cdc"))]
mod postgres {
    use std::future::{Ready, ready};

    use super::{BTreeMap, ConfigMap, ConnectorError, Printer, RemovalError};

    fn missing() -> ConnectorError {
        ConnectorError::config("this program was built without the feature `postgres-cdc`")
    }

    pub(super) fn list(_: &ConfigMap) -> Ready<Result<BTreeMap<String, bool>, ConnectorError>> {
        ready(Err(missing()))
    }

    pub(super) fn remove(_: &ConfigMap, _: &str, _: &mut Printer) -> Ready<Result<(), RemovalError>> {
        ready(Err(RemovalError::List(missing())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "towpath_shop_0123abcd";
    const TWIN: &str = "towpath_shop_ffffffff";

    fn chosen(exact: Option<&str>, names: &[(&str, bool)]) -> Result<String, RemovalError> {
        let foreign = [
            ("debezium", false),
            ("towpath_shop_eu_0123abcd", false),
            ("towpath_shop_mine", false),
        ];
        let names = names
            .iter()
            .chain(&foreign)
            .map(|(name, is_active)| ((*name).to_owned(), *is_active));
        choose("shop", exact, names.collect())
    }

    #[test]
    fn only_an_idle_slot_that_is_certainly_the_pipelines_is_chosen() {
        let both = [(OWN, false), (TWIN, true)];
        assert_eq!(chosen(None, &both[..1]).unwrap(), OWN);
        assert_eq!(chosen(Some(OWN), &both).unwrap(), OWN);
        assert!(matches!(chosen(None, &[]), Err(RemovalError::NotFound)));
        assert!(matches!(chosen(None, &both), Err(RemovalError::Ambiguous(_))));
        assert!(matches!(chosen(Some(TWIN), &both), Err(RemovalError::Active(_))));
        assert!(matches!(
            chosen(Some(TWIN), &both[..1]),
            Err(RemovalError::OtherTarget(_))
        ));
    }
}
