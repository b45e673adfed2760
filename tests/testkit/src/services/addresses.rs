//! The servers' addresses, which are the variables that `tests/services env` exports.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Service, Services};

/// A database server and a user who may do everything a test needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
}

/// A search engine behind TLS and basic authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecureSearch {
    pub url: String,
    pub user: String,
    pub password: String,
    /// The PEM file of the authority that signed its certificate.
    pub certificate_authority: PathBuf,
}

/// Kafka behind TLS. Users: `alice`/`alice-secret` (PLAIN), `bob`/`bob-secret` (SCRAM-SHA-512), anybody (OAUTHBEARER
/// with unsecured tokens).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecureKafka {
    /// `host:port` of the listener with SASL.
    pub sasl: String,
    /// `host:port` of the listener that asks for a client certificate.
    pub tls: String,
    /// The directory that contains `ca.pem`, and `client.pem` and `client.p12` with the password `secret`.
    pub keys: PathBuf,
}

/// An OpenTelemetry collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// The collector's endpoint for `OTEL_EXPORTER_OTLP_ENDPOINT` with the protocol `grpc`.
    pub grpc: String,
    /// The collector's endpoint for `OTEL_EXPORTER_OTLP_ENDPOINT` with the protocol `http/protobuf`.
    pub http: String,
    /// The file with everything that the collector has received, one JSON object per line.
    pub received: PathBuf,
}

/// Each of these methods panics if the test did not require the server.
impl Services {
    /// `host:port`, for `bootstrap.servers`.
    pub fn kafka_bootstrap(&self) -> &str {
        self.get("KAFKA_BOOTSTRAP")
    }

    pub fn mongodb_uri(&self) -> &str {
        self.get("MONGODB_URI")
    }

    /// The brokers of [`super::Service::KAFKA_CLUSTER`], for `bootstrap.servers`.
    pub fn kafka_cluster_bootstrap(&self) -> String {
        [1, 2, 3]
            .map(|node| self.get(&format!("KAFKA_NODE_{node}")))
            .join(",")
    }

    #[cfg(feature = "topics")]
    pub fn topics(&self) -> crate::topics::Topics {
        crate::topics::Topics::new(self.kafka_bootstrap())
    }

    /// `host:port` of the secure Kafka's listener that verifies OAUTHBEARER tokens and enforces their expiry.
    pub fn kafka_with_tokens(&self) -> &str {
        self.get("KAFKA_SECURE_TOKENS")
    }

    pub fn kafka_secure(&self) -> SecureKafka {
        SecureKafka {
            sasl: self.get("KAFKA_SECURE_SASL").to_owned(),
            tls: self.get("KAFKA_SECURE_TLS").to_owned(),
            keys: self.get("KAFKA_SECURE_KEYS").into(),
        }
    }

    /// The KDC's folder, with `krb5.conf`, `users.keytab`, its log `kdc.log`, and `kinit` and `klist` for its realm.
    pub fn kdc_folder(&self) -> &Path {
        Path::new(self.get("KDC_FOLDER"))
    }

    /// The REST URL of the Java Kafka Connect runtime, without a trailing slash.
    pub fn connect_url(&self) -> &str {
        self.get("CONNECT_URL")
    }

    pub fn mariadb(&self) -> Database {
        self.database("MARIADB")
    }

    pub fn mariadb_replica(&self) -> Database {
        self.database("MARIADB_REPLICA")
    }

    pub fn mysql(&self) -> Database {
        self.database("MYSQL")
    }

    pub fn mysql_replica(&self) -> Database {
        self.database("MYSQL_REPLICA")
    }

    /// The PostgreSQL server. Its user owns the database `app` and may create others.
    pub fn postgres(&self) -> Database {
        self.database("POSTGRES")
    }

    pub fn postgres_primary(&self) -> Database {
        self.database("POSTGRES_PRIMARY")
    }

    pub fn postgres_standby(&self) -> Database {
        self.database("POSTGRES_STANDBY")
    }

    /// PgBouncer, in front of [`Self::postgres`]. It pools by transaction for the user `app`, and by session for `postgres`.
    pub fn pgbouncer(&self) -> Database {
        self.database("PGBOUNCER")
    }

    /// ClickHouse's HTTP URL, without a trailing slash. The user `app` has the password `secret`.
    pub fn clickhouse_url(&self) -> &str {
        self.get("CLICKHOUSE_URL")
    }

    /// The OpenSearch URL, without a trailing slash.
    pub fn opensearch_url(&self) -> &str {
        self.get("OPENSEARCH_URL")
    }

    pub fn opensearch_secure(&self) -> SecureSearch {
        SecureSearch {
            url: self.get("OPENSEARCH_SECURE_URL").to_owned(),
            user: self.get("OPENSEARCH_SECURE_USER").to_owned(),
            password: self.get("OPENSEARCH_SECURE_PASSWORD").to_owned(),
            certificate_authority: self.get("OPENSEARCH_SECURE_CA").into(),
        }
    }

    /// The Elasticsearch URL, without a trailing slash.
    pub fn elasticsearch_url(&self) -> &str {
        self.get("ELASTICSEARCH_URL")
    }

    /// The base URL of the registry's Confluent-compatible API, without a trailing slash.
    pub fn schema_registry_url(&self) -> &str {
        self.get("SCHEMA_REGISTRY_URL")
    }

    pub fn otelcol(&self) -> Collector {
        Collector {
            grpc: self.get("OTELCOL_GRPC").to_owned(),
            http: self.get("OTELCOL_HTTP").to_owned(),
            received: self.get("OTELCOL_RECEIVED").into(),
        }
    }

    /// The Prometheus URL, without a trailing slash.
    pub fn prometheus_url(&self) -> &str {
        self.get("PROMETHEUS_URL")
    }

    /// Where tests put their `targets/NAME.json` and `rules/NAME.yml`.
    pub fn prometheus_folder(&self) -> &Path {
        Path::new(self.get("PROMETHEUS_FOLDER"))
    }

    /// The endpoint of MinIO, Azurite or fake-gcs-server.
    pub(crate) fn store_url(&self, service: Service) -> &str {
        self.get(&format!(
            "{}_URL",
            service.name().to_uppercase().replace('-', "_")
        ))
    }

    pub(crate) fn toxiproxy_url(&self) -> &str {
        self.get("TOXIPROXY_URL")
    }

    fn database(&self, prefix: &str) -> Database {
        Database {
            host: self.get(&format!("{prefix}_HOST")).to_owned(),
            port: self
                .get(&format!("{prefix}_PORT"))
                .parse()
                .expect("the launcher writes port numbers"),
            user: self.get(&format!("{prefix}_USER")).to_owned(),
            password: self.get(&format!("{prefix}_PASSWORD")).to_owned(),
        }
    }

    fn get(&self, variable: &str) -> &str {
        let value = self.addresses.get(variable);
        value.expect("a test asks for the address of a server only after it has required that server")
    }
}

/// Reads the `NAME=value` lines of every server that has started in this folder.
pub(super) fn read(folder: &Path) -> std::io::Result<BTreeMap<String, String>> {
    let mut addresses = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let file = entry?.path().join("env");
        if file.exists() {
            let text = std::fs::read_to_string(file)?;
            let pairs = text.lines().filter_map(|line| line.split_once('='));
            addresses.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
    }
    Ok(addresses)
}
