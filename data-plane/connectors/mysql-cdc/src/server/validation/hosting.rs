//! Recognizes hosted services, which refuse `SET GLOBAL` and have their own rules for binlog retention.

use towpath_mysql_wire::Error;

use super::privileges::Account;
use super::variables::Server;
use super::{Checker, HOSTNAME};
use crate::server::codes::is_denied;

/// A shorter retention of the binlog, in seconds, gives a warning.
const MIN_RETENTION: f64 = 86_400.0;
const RDS_RETENTION: &str = "SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hosting {
    SelfManaged,
    /// Amazon RDS or Aurora.
    Amazon,
    Azure,
    CloudSql,
}

impl Hosting {
    /// Says how to change a global variable.
    pub(crate) fn advice(self, name: &str, value: &str) -> String {
        let plain = value.trim_matches('\'');
        match self {
            Self::SelfManaged => {
                format!(
                    "run `SET GLOBAL {name} = {value};` and put the setting in the server's configuration file"
                )
            }
            Self::Amazon => format!(
                "set `{name}` to `{}` in the parameter group",
                if plain == "ON" { "1" } else { plain }
            ),
            Self::Azure => format!("set the server parameter `{name}` to `{plain}`"),
            Self::CloudSql => format!("set the database flag `{name}` to `{}`", plain.to_lowercase()),
        }
    }

    /// Says how to enable the binlog.
    pub(crate) fn binlog_advice(self) -> &'static str {
        match self {
            Self::SelfManaged => {
                "set `log_bin=binlog` in its configuration file, remove `skip_log_bin`, and restart it"
            }
            Self::Amazon => {
                "on RDS, enable automated backups; on Aurora, set `binlog_format` to `ROW` in the cluster parameter \
                 group, reboot the writer, and connect to it"
            }
            Self::Azure => "connect to the primary server",
            Self::CloudSql => "enable point-in-time recovery, or binary logging on a replica",
        }
    }
}

impl Server {
    /// Detects the hosted service from the server's variables, because a proxy or a private DNS name hides the
    /// service's host name.
    pub(crate) fn hosting(&self) -> Hosting {
        let contains = |name, part: &str| self.get(name).is_some_and(|value| value.contains(part));
        if contains("basedir", "/RDSDBBIN/") || self.get("aurora_version").is_some() {
            Hosting::Amazon
        } else if contains("version", "-AZURE") || self.get("aad_auth_only").is_some() {
            Hosting::Azure
        } else if contains("version", "-GOOGLE") {
            Hosting::CloudSql
        } else {
            Hosting::SelfManaged
        }
    }

    /// The retention of the binlog in seconds, or `None` if it is unlimited. Amazon ignores these variables.
    fn retention(&self) -> Option<f64> {
        let positive = |name| self.get(name)?.parse::<f64>().ok().filter(|value| *value > 0.0);
        let seconds =
            positive("binlog_expire_logs_seconds").or_else(|| Some(positive("expire_logs_days")? * 86_400.0));
        if self.hosting() == Hosting::Azure {
            // With the default of 0, Azure deletes each file once it is no longer open.
            return seconds.or(Some(0.0));
        }
        seconds.filter(|_| self.get("binlog_expire_logs_auto_purge") != Some("OFF"))
    }
}

impl Checker<'_> {
    pub(crate) async fn check_retention(&mut self, server: &Server, account: &Account) -> Result<(), Error> {
        let hosting = server.hosting();
        let (seconds, fix) = if hosting == Hosting::Amazon {
            let fix = "run `CALL mysql.rds_set_configuration('binlog retention hours', 168);`";
            (self.amazon_retention(account).await?, fix.to_owned())
        } else {
            (
                server.retention(),
                hosting.advice("binlog_expire_logs_seconds", "604800"),
            )
        };

        if let Some(seconds) = seconds.filter(|seconds| *seconds < MIN_RETENTION) {
            let when = if seconds > 0.0 {
                format!("after {seconds:.0} seconds, so a longer outage of the connector requires")
            } else {
                "as soon as it can, so even a short outage of the connector can require".to_owned()
            };
            self.findings.warning(
                HOSTNAME,
                format!("the server deletes its binlog {when} a new snapshot; {fix}"),
            );
        }
        Ok(())
    }

    /// Returns the retention in seconds, or `None` if it cannot be read.
    async fn amazon_retention(&mut self, account: &Account) -> Result<Option<f64>, Error> {
        match self.connection.query_value(RDS_RETENTION).await {
            // The default, NULL, retains nothing.
            Ok(hours) => Ok(Some(
                hours
                    .and_then(|hours| hours.parse::<f64>().ok())
                    .unwrap_or_default()
                    * 3600.0,
            )),
            Err(error) if is_denied(&error) => {
                let message = format!(
                    "RDS and Aurora retain no binlog by default, and the user may not check `binlog retention hours`; \
                     run `GRANT SELECT ON mysql.rds_configuration TO {};`",
                    account.quoted
                );
                self.findings.warning(HOSTNAME, message);
                Ok(None)
            }
            Err(error) if error.is_transient() => Err(error),
            Err(error) => {
                self.findings.warning(
                    HOSTNAME,
                    format!("`binlog retention hours` could not be checked: {error}"),
                );
                Ok(None)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_of_zero_is_unlimited_except_on_azure() {
        for (variable, seconds, hosting, retention) in [
            (("version", "8.0.40"), "0", Hosting::SelfManaged, None),
            (("version", "8.0.40-google"), "0", Hosting::CloudSql, None),
            (("version", "8.0.40-azure"), "0", Hosting::Azure, Some(0.0)),
            (("aad_auth_only", "OFF"), "600", Hosting::Azure, Some(600.0)),
            (("aurora_version", "3.08.0"), "0", Hosting::Amazon, None),
        ] {
            let server = Server::new([variable, ("binlog_expire_logs_seconds", seconds)].into_iter());
            assert_eq!(
                (server.hosting(), server.retention()),
                (hosting, retention),
                "{variable:?}"
            );
        }
    }
}
