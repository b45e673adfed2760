//! Explains why a plugin class is unavailable: it failed to load, or belongs to a well-known plugin that is not installed.

use std::collections::BTreeMap;

/// Java packages, and the Maven Central coordinates of their plugins.
#[rustfmt::skip]
const WELL_KNOWN: [(&str, &str); 11] = [
    ("com.mongodb.kafka.connect.", "org.mongodb.kafka:mongo-kafka-connect"),
    ("com.snowflake.kafka.connector.", "com.snowflake:snowflake-kafka-connector"),
    ("io.debezium.connector.cockroachdb.", "io.debezium:debezium-connector-cockroachdb"),
    ("io.debezium.connector.db2.", "io.debezium:debezium-connector-db2"),
    ("io.debezium.connector.db2as400.", "io.debezium:debezium-connector-ibmi"),
    ("io.debezium.connector.informix.", "io.debezium:debezium-connector-informix"),
    ("io.debezium.connector.mongodb.", "io.debezium:debezium-connector-mongodb"),
    ("io.debezium.connector.oracle.", "io.debezium:debezium-connector-oracle"),
    ("io.debezium.connector.spanner.", "io.debezium:debezium-connector-spanner"),
    ("io.debezium.connector.sqlserver.", "io.debezium:debezium-connector-sqlserver"),
    ("io.debezium.connector.vitess.", "io.debezium:debezium-connector-vitess"),
];

/// Debezium's transforms that evaluate a script.
const SCRIPTED: [&str; 2] = [
    "io.debezium.transforms.Filter",
    "io.debezium.transforms.ContentBasedRouter",
];
const MIRROR_PACKAGE: &str = "org.apache.kafka.connect.mirror.";
/// MirrorMaker in the Kafka release of the Java host, whose libraries it uses.
const MIRROR_COORDINATES: &str = "org.apache.kafka:connect-mirror:4.3.1";
/// The Debezium connectors that the container image contains by default. See `deploy/docker/stage-debezium`.
const IN_IMAGE: [&str; 3] = ["mongodb", "oracle", "sqlserver"];

/// The installed classes that a worker could not load, each with sentences that give the cause and the fix.
pub type LoadFailures = BTreeMap<String, String>;

/// Returns the failure of the class with this full or short name.
pub fn load_failure<'a>(failures: &'a LoadFailures, name: &str) -> Option<&'a str> {
    let found = failures.iter().find(|(class, _)| {
        let simple = class.rsplit(['.', '$']).next().unwrap_or_default();
        *class == name
            || matches!(
                simple.strip_prefix(name),
                Some("" | "Connector" | "Converter" | "HeaderConverter" | "Transformation" | "Predicate")
            )
    });
    found.map(|(_, failure)| failure.as_str())
}

/// Returns a sentence with the command that installs a well-known class.
pub fn install_advice(class: &str) -> Option<String> {
    if SCRIPTED.contains(&class) {
        return Some(
            "Run `towpath plugin install io.debezium:debezium-scripting` on each worker, which also installs Groovy. \
             In Towpath's container image, set `ENABLE_DEBEZIUM_SCRIPTING=true` instead. To filter or route without \
             a JVM, rewrite the script for the built-in transform `Compute`; to drop only deletes or updates, set the \
             source's `skipped.operations`."
                .to_owned(),
        );
    }

    let short_name = class.strip_prefix(MIRROR_PACKAGE).unwrap_or(class);
    if let "MirrorSource" | "MirrorCheckpoint" | "MirrorHeartbeat" = short_name.trim_end_matches("Connector")
    {
        return Some(format!(
            "Run `towpath plugin install {MIRROR_COORDINATES}` on each worker."
        ));
    }

    let (_, coordinates) = WELL_KNOWN
        .iter()
        .find(|(package, _)| class.starts_with(package))?;
    let mut advice = format!(
        "Run `towpath plugin install {coordinates}` on each worker; append `:VERSION` for a release other than the newest. \
         These coordinates are unverified; if they do not resolve, pass the URL of the vendor's plugin archive."
    );

    let database = coordinates.strip_prefix("io.debezium:debezium-connector-");
    if let Some(database) = database.filter(|database| IN_IMAGE.contains(database)) {
        let database = database.to_ascii_uppercase();
        advice += &format!(" In Towpath's container image, set `ENABLE_DEBEZIUM_{database}=true` instead.");
    }
    Some(advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_failure_is_found_by_full_and_short_names_only() {
        let failures = LoadFailures::from([("a.ShopConnector".to_owned(), "cause".to_owned())]);
        for name in ["a.ShopConnector", "ShopConnector", "Shop"] {
            assert_eq!(load_failure(&failures, name), Some("cause"), "{name}");
        }
        for name in ["b.ShopConnector", "a.Shop", "Sho", ""] {
            assert_eq!(load_failure(&failures, name), None, "{name}");
        }
    }

    #[test]
    fn install_advice_matches_whole_package_names() {
        let advice = install_advice("io.debezium.connector.db2as400.As400RpcConnector").unwrap();
        assert!(
            advice.contains("io.debezium:debezium-connector-ibmi`"),
            "{advice}"
        );
        assert!(advice.contains("unverified"), "{advice}");
        assert_eq!(install_advice("io.debezium.connector.oracles.Source"), None);
    }

    #[test]
    fn install_advice_names_the_mirror_maker_release_of_the_java_host() {
        let (_, release) = MIRROR_COORDINATES.rsplit_once(':').unwrap();
        let host = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../data-plane/java-host/pom.xml"
        );
        assert!(
            std::fs::read_to_string(host)
                .unwrap()
                .contains(&format!(">{release}<"))
        );

        for class in [
            "org.apache.kafka.connect.mirror.MirrorSourceConnector",
            "MirrorHeartbeat",
        ] {
            assert!(
                install_advice(class).unwrap().contains(MIRROR_COORDINATES),
                "{class}"
            );
        }
        assert_eq!(install_advice("com.example.MirrorSourceConnector"), None);
    }

    #[test]
    fn install_advice_names_a_variable_only_for_plugins_in_the_image() {
        let advice = |class| install_advice(&format!("io.debezium.connector.{class}")).unwrap();
        assert!(advice("oracle.OracleConnector").contains("`ENABLE_DEBEZIUM_ORACLE=true`"));
        assert!(!advice("vitess.VitessConnector").contains("ENABLE_"));
    }
}
