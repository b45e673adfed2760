//! Recognizes the pipeline's source and targets at new addresses.

use std::collections::BTreeSet;

use serde_json::Value;
use towpath_rest::shell_word;
use towpath_types::ConnectorConfig;
use towpath_types::copy::check::{CopyCheck, SourcePreparation, TargetCheck};

use crate::cluster::{Cluster, ClusterError, StoredConnectors};
use crate::endpoint::Engine;
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding, Report};
use crate::targets::{INDEX_PREFIX, sinks_of};
use crate::validation::Validation;

const HOSTNAME: &str = "database.hostname";
const SLOT: &str = "slot.name";

/// Checks that a moved source is the same database, and gives each moved sink its stored name. Contacts no database
/// unless an address is new.
pub(super) async fn follow(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    pipeline: &mut Pipeline,
    report: &mut Report,
) -> Result<(), ClusterError> {
    let source = &pipeline.source;
    let Some(old) = stored.get(&source.name).map(|source| &*source.config) else {
        return Ok(());
    };
    let has_moved = address(old) != address(&source.config);
    let mut omitted: Vec<_> = sinks_of(stored, &source.name).collect();
    omitted.retain(|(name, _)| pipeline.sinks.iter().all(|sink| sink.name != *name));
    let is_added = |sink: &Connector| !stored.contains_key(&sink.name);
    let may_have_moved_sink = !omitted.is_empty() && pipeline.sinks.iter().any(is_added);
    if !has_moved && !may_have_moved_sink {
        return Ok(());
    }

    let infos = validate(cluster, &source.name, &source.config, CopyCheck::PrepareSource).await?;
    let preparation = infos.preparation.as_deref();
    let Some(preparation) = preparation.filter(|found| found.fingerprint.is_some()) else {
        report_unreadable(source, &infos, report);
        return Ok(());
    };

    let identity = stored_identity(cluster, source).await?;
    // A user who sets the host explicitly leaves the decision to the source, which stops if the server lacks changes.
    if has_moved && !source.custom.contains(HOSTNAME) {
        let expected = identity
            .as_ref()
            .map(|identity| fingerprint(identity, &source.config));
        // A clone of a PostgreSQL server has its identity, but not the slot.
        let lacks_slot = !pipeline.from.is_mysql() && infos.recommended(SLOT).is_empty();
        let doubt = match expected {
            None => None,
            Some(_) if expected != preparation.fingerprint => Some("is another database"),
            Some(_) if lacks_slot => Some("lacks the pipeline's replication slot, so it may be a clone"),
            // Unrelated MariaDB servers often share a `server_id`, and then also their GTIDs.
            Some(_) if pipeline.from == Engine::MariaDb => {
                Some("may be another server, because MariaDB has no unique identity")
            }
            Some(_) => None,
        };
        if let Some(doubt) = doubt {
            report.error(other_source(pipeline, old, doubt));
            return Ok(());
        }
    }

    // A target has the fingerprint of the address from which it last received changes.
    let mut fingerprints = BTreeSet::from_iter(preparation.fingerprint);
    if let Some(identity) = &identity {
        let revisions = cluster.revisions(&source.name).await?;
        let configs = revisions.iter().map(|config| &**config).chain([old]);
        fingerprints.extend(configs.map(|config| fingerprint(identity, config)));
    }

    for sink in pipeline.sinks.iter_mut().filter(|sink| is_added(sink)) {
        for (index, (name, config)) in omitted.iter().enumerate() {
            let keys = ["connector.class", INDEX_PREFIX];
            let is_alike = keys.iter().all(|key| config.get(key) == sink.config.get(key));
            if is_alike && has_copy(cluster, name, &sink.config, preparation, &fingerprints).await? {
                sink.name = (*name).to_owned();
                omitted.remove(index);
                break;
            }
        }
    }
    Ok(())
}

/// Whether the target in `config` has the tables and the state of the sink `name`, copied from this source.
async fn has_copy(
    cluster: &dyn Cluster,
    name: &str,
    config: &ConnectorConfig,
    source: &SourcePreparation,
    fingerprints: &BTreeSet<u32>,
) -> Result<bool, ClusterError> {
    for fingerprint in fingerprints {
        let check = TargetCheck {
            schema: source.schema.clone(),
            adoptable_source: Some(*fingerprint),
            ..TargetCheck::default()
        };
        let infos = validate(cluster, name, config, CopyCheck::CheckTarget(&check)).await?;
        if !infos.target.adoptions.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn validate(
    cluster: &dyn Cluster,
    name: &str,
    config: &ConnectorConfig,
    check: CopyCheck<'_>,
) -> Result<Validation, ClusterError> {
    let mut config = config.clone();
    config.insert("name", name);
    let answer = cluster.validate(&config, Some(check)).await?;
    Ok(Validation::from_answer(answer.unwrap_or_default(), Some(check)))
}

/// Returns the identity of the database that the source last read, or `None` if it has not stored an offset.
async fn stored_identity(cluster: &dyn Cluster, source: &Connector) -> Result<Option<String>, ClusterError> {
    let offsets = cluster.offsets(&source.name).await?;
    Ok(offsets.iter().find_map(|entry| {
        let offset: Value = serde_json::from_str(entry.offset_json.as_deref()?).ok()?;
        // Only MySQL's and MariaDB's offsets have `server`. Unlike `origin`, it follows a failover.
        let server = offset["server"].as_u64().map(|id| id.to_string());
        let database = offset["upgraded"].as_str().or(offset["origin"].as_str());
        server.or(database.map(str::to_owned))
    }))
}

/// Computes what `towpath_copy::adoption::fingerprint` returns for this identity at the source's address.
fn fingerprint(identity: &str, source: &ConnectorConfig) -> u32 {
    crc32fast::hash(format!("{identity}@{}", address(source)).as_bytes()).max(1)
}

/// Returns `HOST:PORT`, and for PostgreSQL also `/DATABASE`.
fn address(source: &ConnectorConfig) -> String {
    let value = |key| source.get(key).unwrap_or_default().trim();
    let server = format!("{}:{}", value(HOSTNAME), value("database.port"));
    match value("database.dbname") {
        "" => server,
        database => format!("{server}/{database}"),
    }
}

fn report_unreadable(source: &Connector, infos: &Validation, report: &mut Report) {
    for (key, message) in infos.errors() {
        report.error(Finding::at_key(&source.name, key, message));
    }
    if report.is_valid() {
        let message = "the source could not be identified; check that its user may replicate, and try again";
        report.error(Finding::new(&source.name, message));
    }
}

fn other_source(pipeline: &Pipeline, old: &ConnectorConfig, doubt: &str) -> Finding {
    let new = &pipeline.source.config;
    let message = format!(
        "nothing was changed: pipeline \"{}\" copies {}, but {} {doubt}",
        pipeline.name,
        address(old),
        address(new)
    );
    let setting = format!("{HOSTNAME}={}", new.get(HOSTNAME).unwrap_or_default());
    // Another database of the same server cannot use the slot, and the checks would then advise dropping it.
    let remedy = if old.get("database.dbname") == new.get("database.dbname") {
        format!(
            "if it is the same server, or has replaced it in a failover, add `--source-config {}` once",
            shell_word(&setting)
        )
    } else {
        "check the database's name in `--from`".to_owned()
    };
    let fix = format!(
        "{remedy}. To copy it as a new source, run with `--remove`, drop the copied tables or choose an empty \
         target, and repeat this command"
    );
    Finding::general(message)
        .with_code(Code::OtherSource)
        .with_fix(fix)
}
