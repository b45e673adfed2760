//! Checks the server's version and settings, the right to replicate, and the replication slot.

use towpath_cdc::validation::causes;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_postgres_wire::{Connection, Error, Tuple, quote_literal};

use super::{Findings, HOSTNAME, USER};
use crate::claims::SERVER_START;
use crate::server::database::{is_true, parsed};
use crate::server::history::DATABASE_OID;
use crate::server::monitor::session_tag;
use crate::server::standby_names::{STANDBY_NAMES, StandbyMatch};
use crate::settings::Settings;

/// Hosted services have no superuser, and give some of its rights to a role with a name like these.
const ADMIN_ROLES: &str = "'superuser$|^(azure_pg|supabase|mdb)_admin$'";

pub(super) const INSUFFICIENT_PRIVILEGE: &str = "42501";
pub(super) const TOO_MANY_CONNECTIONS: &str = "53300";

/// Where the server runs, which decides how a setting or privilege is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hosting {
    SelfManaged,
    /// Amazon RDS or Aurora.
    Amazon,
    CloudSql,
    Azure,
    OtherService,
}

impl Hosting {
    fn from_admin_roles(roles: &str) -> Self {
        let has = |name| roles.split(',').any(|role| role == name);
        match roles {
            "" => Self::SelfManaged,
            _ if has("rds_superuser") => Self::Amazon,
            _ if has("cloudsqlsuperuser") => Self::CloudSql,
            _ if has("azure_pg_admin") => Self::Azure,
            _ => Self::OtherService,
        }
    }

    /// How to change a setting that takes effect at server start.
    fn how_to_set(self, name: &str, value: &str) -> String {
        let change = match (self, name) {
            (Self::Amazon, "wal_level") => {
                "set `rds.logical_replication` to 1 in the parameter group".to_owned()
            }
            (Self::CloudSql, "wal_level") => "set the flag `cloudsql.logical_decoding` to `on`".to_owned(),
            (Self::SelfManaged, _) => format!("run `ALTER SYSTEM SET {name} = {value};`"),
            _ => format!("set the server parameter `{name}` to `{value}`"),
        };
        format!("{change} and restart the server")
    }

    fn replication_sql(self, role: &str) -> String {
        if self == Self::Amazon {
            format!("GRANT rds_replication TO {role};")
        } else {
            format!("ALTER ROLE {role} REPLICATION;")
        }
    }

    fn replication_grant(self, role: &str) -> String {
        let grantor = match self {
            Self::Amazon => "a member of `rds_superuser`",
            Self::CloudSql => "a member of `cloudsqlsuperuser`",
            Self::Azure => "a member of `azure_pg_admin`",
            Self::SelfManaged | Self::OtherService => "a superuser",
        };
        format!("`{}` as {grantor}", self.replication_sql(role))
    }
}

/// Facts about the server and the connector's role. Names are quoted for SQL.
pub(super) struct Server {
    version: u32,
    pub(super) hosting: Hosting,
    pub(super) role: String,
    pub(super) database: String,
    pub(super) database_oid: u32,
    /// See [`SERVER_START`].
    pub(super) started_at: String,
    /// Whether the role is a superuser, or a hosted service's substitute for one.
    pub(super) is_admin: bool,
    pub(super) can_create: bool,
    pub(super) is_standby: bool,
    /// The role that logs in. It differs from `role` if an initial statement runs `SET ROLE`.
    login_role: String,
    has_replication: bool,
    wal_level: String,
    max_senders: u32,
    max_slots: u32,
    used_slots: u32,
    /// Whether the server has a standby, but no `synchronized_standby_slots`.
    can_outrun_standby: bool,
    encoding: String,
    standby_match: StandbyMatch,
    is_retention_unlimited: bool,
    pub(super) slot: Option<Slot>,
}

pub(super) struct Slot {
    /// `None` for a physical slot, as is `database`.
    plugin: Option<String>,
    database: Option<String>,
    is_in_this_database: bool,
    pub(super) is_active: bool,
    is_invalidated: bool,
    is_failover: bool,
    /// The PID of the slot's reader, unless this connector is running.
    other_reader: Option<u32>,
}

impl Slot {
    fn from_row(row: &Tuple) -> Self {
        Self {
            plugin: parsed(row, 0),
            database: parsed(row, 1),
            is_in_this_database: is_true(row, 2),
            is_active: is_true(row, 3),
            is_invalidated: is_true(row, 4),
            is_failover: is_true(row, 5),
            other_reader: parsed(row, 6),
        }
    }
}

/// Returns whether the other checks can run on this version.
pub(super) fn check_version(version: u32, findings: &mut Findings) -> bool {
    let major = version / 10_000;
    if major < 10 {
        findings.error(
            HOSTNAME,
            format!("PostgreSQL {major} has no `pgoutput` plugin; upgrade to version 13 or later"),
        );
    } else if major < 13 {
        let message = format!(
            "PostgreSQL {major} is not supported by the native connector; upgrade to version 13 or later"
        );
        findings.warning(HOSTNAME, message);
    }
    major >= 10
}

impl Server {
    /// Reads the facts in one request. Columns that only newer versions have are read through `to_jsonb`.
    pub(super) async fn read(connection: &Connection, settings: &Settings) -> Result<Self, Error> {
        let sql = format!(
            "SELECT (SELECT string_agg(rolname, ',') FROM pg_catalog.pg_roles WHERE rolname ~ {ADMIN_ROLES}), \
             quote_ident(current_user), quote_ident(current_database()), \
             EXISTS (SELECT FROM pg_catalog.pg_roles WHERE (rolname = current_user AND rolsuper) \
               OR (rolname ~ {ADMIN_ROLES} AND pg_has_role(oid, 'MEMBER'))), \
             has_database_privilege(current_database(), 'CREATE'), pg_is_in_recovery(), quote_ident(session_user), \
             EXISTS (SELECT FROM pg_catalog.pg_roles WHERE (rolname = session_user AND (rolsuper OR rolreplication)) \
               OR (rolname IN ('rds_replication', 'rds_superuser') AND pg_has_role(session_user, oid, 'MEMBER'))), \
             current_setting('wal_level'), current_setting('max_wal_senders'), current_setting('max_replication_slots'), \
             (SELECT count(*) FROM pg_catalog.pg_replication_slots), \
             current_setting('synchronized_standby_slots', true) = '' AND ( \
               EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE slot_type = 'physical') \
               OR EXISTS (SELECT FROM pg_catalog.pg_stat_replication JOIN pg_catalog.pg_stat_activity a USING (pid) \
                 WHERE a.datid IS NULL)), current_setting('server_encoding'), \
             {STANDBY_NAMES}, current_setting('application_name'), current_setting('max_slot_wal_keep_size', true), \
             {DATABASE_OID}, {SERVER_START}; \
             SELECT plugin, database, database = current_database(), active, \
             (restart_lsn IS NULL AND NOT active) OR to_jsonb(s) ->> 'wal_status' = 'lost', \
             (to_jsonb(s) ->> 'failover')::bool, \
             CASE WHEN NOT EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE strpos(query, {}) = 1) \
               THEN active_pid END \
             FROM pg_catalog.pg_replication_slots s WHERE slot_name = {}",
            quote_literal(&session_tag(settings)),
            quote_literal(&settings.slot.name)
        );
        let rows = connection.pipelined(&sql).await?;

        let text = |index| rows.first().and_then(|row| row.text(index)).unwrap_or_default();
        let number = |index| text(index).parse().unwrap_or_default();
        Ok(Self {
            version: connection.server_version(),
            hosting: Hosting::from_admin_roles(text(0)),
            role: text(1).to_owned(),
            database: text(2).to_owned(),
            database_oid: number(17),
            started_at: text(18).to_owned(),
            is_admin: text(3) == "t",
            can_create: text(4) == "t",
            is_standby: text(5) == "t",
            login_role: text(6).to_owned(),
            has_replication: text(7) == "t",
            wal_level: text(8).to_owned(),
            max_senders: number(9),
            max_slots: number(10),
            used_slots: number(11),
            can_outrun_standby: text(12) == "t",
            encoding: text(13).to_owned(),
            standby_match: StandbyMatch::new(text(14), text(15)),
            is_retention_unlimited: text(16) == "-1",
            slot: rows.get(1).map(Slot::from_row),
        })
    }

    pub(super) fn check_encoding(&self, findings: &mut Findings) {
        if self.encoding == "SQL_ASCII" {
            let message = "the database's encoding is SQL_ASCII, so one value that is not valid UTF-8 in any published \
                           table fails the task; publish only the captured tables, or convert the database to UTF8";
            findings.warning("database.dbname", message.to_owned());
        }
    }

    pub(super) fn check_standby_names(&self, findings: &mut Findings) {
        let message = match self.standby_match {
            StandbyMatch::Unlisted => return,
            StandbyMatch::Wildcard => {
                "the server's `synchronous_standby_names` has `*`, which also matches this connector. To stay out of \
                 commits, it reconnects regularly to advance its slot, and the server then decodes some WAL again; list \
                 the standbys by name to avoid that"
            }
            StandbyMatch::Named => {
                "the server's `synchronous_standby_names` names this connector, so commits can wait for its next offset \
                 commit, and succeed without a real standby; unless that is intended, remove the name, or set another \
                 `database.ApplicationName`"
            }
        };
        findings.warning(HOSTNAME, message.to_owned());
    }

    /// Whether the slot exists and has no problem that is reported separately.
    pub(super) fn has_usable_slot(&self) -> bool {
        self.slot.as_ref().is_some_and(|slot| {
            slot.plugin.as_deref() == Some("pgoutput") && slot.is_in_this_database && !slot.is_invalidated
        })
    }

    /// Checks that the role may replicate. If it may not, returns the statement that would allow it.
    ///
    /// `refusal` is the error of a replication login. Hosted services have their own rules for who may replicate, so
    /// only a login gives a reliable answer.
    pub(super) fn check_replication(
        &self,
        refusal: Option<&Error>,
        settings: &Settings,
        findings: &mut Findings,
    ) -> Option<String> {
        if self.wal_level != "logical" {
            let level = &self.wal_level;
            let fix = self.hosting.how_to_set("wal_level", "logical");
            findings.error(
                HOSTNAME,
                format!("the server's `wal_level` is `{level}`, but must be `logical`; {fix}"),
            );
        }
        if self.is_standby && self.version < 160_000 {
            let message = "the server is a standby, which cannot decode changes before PostgreSQL 16; connect to the primary";
            findings.error(HOSTNAME, message.to_owned());
        }

        if let Some(error) = refusal {
            self.explain_refused_login(error, findings);
        }
        self.check_slot(settings, findings);

        let is_denied = refusal.is_some_and(|error| error.code() == Some(INSUFFICIENT_PRIVILEGE));
        is_denied.then(|| self.hosting.replication_sql(&self.login_role))
    }

    fn explain_refused_login(&self, error: &Error, findings: &mut Findings) {
        let is_denied = error.code() == Some(INSUFFICIENT_PRIVILEGE);
        if is_denied || !self.has_replication {
            let role = &self.login_role;
            let fix = self.hosting.replication_grant(&self.login_role);
            let is_certain = is_denied || self.hosting == Hosting::SelfManaged;
            findings.error_if(
                is_certain,
                USER,
                format!("the role {role} may not replicate; run {fix}"),
            );
        }

        if error.code() == Some(TOO_MANY_CONNECTIONS) && error.to_string().contains("max_wal_senders") {
            // Report nothing if the slot is active, because a running connector already has its WAL sender. Any other
            // connector waits until a sender is free.
            if !self.slot.as_ref().is_some_and(|slot| slot.is_active) {
                let max = self.max_senders;
                let fix = self
                    .hosting
                    .how_to_set("max_wal_senders", &max.saturating_add(10).to_string());
                let message =
                    format!("the server has no free WAL sender (`max_wal_senders` is {max}); {fix}");
                findings.error_if(max == 0, HOSTNAME, message);
            }
        } else if !is_denied {
            let key = error.key().unwrap_or(HOSTNAME);
            findings.error_if(
                !error.is_transient(),
                key,
                format!("a replication connection failed: {error}"),
            );
        }
    }

    fn check_slot(&self, settings: &Settings, findings: &mut Findings) {
        const KEY: &str = "slot.name";
        let name = &settings.slot.name;
        let alternatives = format!(
            "set another `slot.name`, or run `SELECT pg_drop_replication_slot('{name}');` if nothing else needs the slot"
        );

        match &self.slot {
            None if self.used_slots >= self.max_slots => {
                let max = self.max_slots;
                let fix = self
                    .hosting
                    .how_to_set("max_replication_slots", &max.saturating_add(10).to_string());
                let message = format!(
                    "the server has no free replication slot (`max_replication_slots` is {max}); drop an unused one \
                     with `SELECT pg_drop_replication_slot('NAME');`, or {fix}"
                );
                findings.error(KEY, message);
            }
            Some(slot) if slot.plugin.as_deref() != Some("pgoutput") || !slot.is_in_this_database => {
                let conflict = match (&slot.plugin, &slot.database) {
                    (_, Some(database)) if !slot.is_in_this_database => {
                        format!("belongs to the database `{database}`")
                    }
                    (Some(plugin), _) => format!("uses the plugin `{plugin}` instead of `pgoutput`"),
                    (None, _) => "is a physical slot".to_owned(),
                };
                findings.error(KEY, format!("the slot `{name}` {conflict}; {alternatives}"));
            }
            // Advise a retention limit only for a copy, which can reload after the server has invalidated its slot.
            // Other consumers would lose changes.
            None if self.is_retention_unlimited && settings.common.auto_backfill.is_some() => {
                let message = "a stopped copy can fill the source's disk with WAL; set the server's `max_slot_wal_keep_size`";
                findings.validation_only(HOSTNAME, message.to_owned());
            }
            // Do not report an invalidated slot for an ordered source, which replaces it.
            Some(slot) if slot.is_invalidated && settings.ordered.is_none() => {
                let message = format!(
                    "the server has invalidated the slot `{name}`, so its changes are lost; start over with \
                     `snapshot.mode=when_needed`, and consider raising `max_slot_wal_keep_size`"
                );
                findings.warning(KEY, message);
            }
            Some(Slot {
                other_reader: Some(pid),
                ..
            }) => {
                let message = format!(
                    "the slot `{name}` is in use by PID {pid}; unless that is this connector, set another `slot.name`, \
                     because connectors that share a slot lose changes"
                );
                findings.classify(causes::SLOT_IN_USE, KEY, &message);
                findings.warning(KEY, message);
            }
            _ => {}
        }
    }

    pub(super) fn recommend_slot(&self, settings: &Settings, findings: &mut Findings) {
        if self.slot.is_some() {
            // Signal that the slot exists. That is no problem for an existing connector, but `kcctl replicate` must not
            // adopt another pipeline's slot.
            findings.recommend("slot.name", vec![settings.slot.name.clone()]);
        }
        if self.version >= 170_000 && !self.is_standby {
            findings.recommend("slot.failover", vec!["true".to_owned()]);
        }
    }

    pub(super) fn check_failover(&self, settings: &Settings, findings: &mut Findings) {
        let mut warn = |message: &str| findings.warning("slot.failover", message.to_owned());
        if self.version < 170_000 {
            return warn("has no effect, because failover slots need PostgreSQL 17 or later");
        }
        if self.slot.as_ref().is_some_and(|slot| !slot.is_failover) {
            warn(&format!(
                "has no effect, because the slot was created without it; stop the connector, and run \
                 `ALTER_REPLICATION_SLOT {} (FAILOVER true);` on a replication connection",
                quote_identifier(&settings.slot.name)
            ));
        }
        if self.can_outrun_standby && !self.is_standby {
            warn(
                "the connector can get ahead of the standby, and then cannot resume after a failover; run \
                 `ALTER SYSTEM SET synchronized_standby_slots = 'STANDBY_SLOT'; SELECT pg_reload_conf();` with the \
                 name of the standby's physical slot",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setup_hints_match_the_hosting_provider() {
        for (roles, wal_level, grant) in [
            ("", "ALTER SYSTEM SET wal_level = logical", "as a superuser"),
            (
                "my_superuser,rds_superuser",
                "rds.logical_replication",
                "GRANT rds_replication TO app",
            ),
            (
                "cloudsqlsuperuser",
                "cloudsql.logical_decoding",
                "cloudsqlsuperuser",
            ),
            ("azure_pg_admin", "server parameter `wal_level`", "azure_pg_admin"),
        ] {
            let hosting = Hosting::from_admin_roles(roles);
            assert!(
                hosting.how_to_set("wal_level", "logical").contains(wal_level),
                "{roles}"
            );
            assert!(hosting.replication_grant("app").contains(grant), "{roles}");
        }
    }

    #[test]
    fn old_server_version_is_an_error_only_if_it_lacks_pgoutput() {
        for (version, expected) in [
            (90_624, (false, 1, 0)),
            (120_022, (true, 0, 1)),
            (130_000, (true, 0, 0)),
        ] {
            let mut findings = Findings::default();
            let continues = check_version(version, &mut findings);
            let mut errors = Vec::new();
            let warnings = findings.report(&mut errors, &towpath_cdc::validation::Recommended::default());
            assert_eq!((continues, errors.len(), warnings.len()), expected);
        }
    }
}
