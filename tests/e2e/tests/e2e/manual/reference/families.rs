//! Groups of plugins whose common keys are listed once.

use towpath_connect::Plugin;

use super::keys::Keys;

pub(super) struct Family {
    /// Names the block of the common keys, and the links to it.
    pub(super) name: &'static str,
    /// Where that block is, relative to the members' pages.
    pub(super) target: &'static str,
    classes: &'static [&'static str],
}

const AVRO: &str = "io.confluent.connect.avro.AvroConverter";
const JSON_SCHEMA: &str = "io.confluent.connect.json.JsonSchemaConverter";
const PROTOBUF: &str = "io.confluent.connect.protobuf.ProtobufConverter";
const APICURIO_AVRO: &str = "io.apicurio.registry.utils.converter.AvroConverter";
const APICURIO_JSON: &str = "io.apicurio.registry.utils.converter.ExtJsonConverter";

pub(super) static FAMILIES: [Family; 8] = [
    Family {
        name: "registry connection keys",
        target: "#registry-connection-keys",
        classes: &[AVRO, JSON_SCHEMA, PROTOBUF, APICURIO_AVRO, APICURIO_JSON],
    },
    Family {
        name: "Confluent registry keys",
        target: "#confluent-registry-keys",
        classes: &[AVRO, JSON_SCHEMA, PROTOBUF],
    },
    Family {
        name: "Apicurio registry keys",
        target: "#apicurio-registry-keys",
        classes: &[APICURIO_AVRO, APICURIO_JSON],
    },
    Family {
        name: "common CDC keys",
        target: "cdc.md",
        classes: &[
            "io.debezium.connector.postgresql.PostgresConnector",
            "io.debezium.connector.mysql.MySqlConnector",
        ],
    },
    Family {
        name: "common search keys",
        target: "#both-classes",
        classes: &[
            "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
            "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
        ],
    },
    Family {
        name: "common HTTP keys",
        target: "#both-classes",
        classes: &[
            "io.confluent.connect.http.HttpSinkConnector",
            "io.aiven.kafka.connect.http.HttpSinkConnector",
        ],
    },
    Family {
        name: "common JDBC sink keys",
        target: "#all-classes",
        classes: &[
            "io.confluent.connect.jdbc.JdbcSinkConnector",
            "io.debezium.connector.jdbc.JdbcSinkConnector",
        ],
    },
    Family {
        name: "logical router keys",
        target: "#logical-router-keys",
        classes: &[
            "io.debezium.transforms.ByLogicalTableRouter",
            "io.debezium.transforms.ToLogicalTopicRouter",
        ],
    },
];

pub(super) fn find_plugin(class: &str) -> Plugin {
    let plugin = towpath_worker::plugins()
        .into_iter()
        .find(|plugin| plugin.class == class);
    plugin.unwrap_or_else(|| panic!("no plugin has the class `{class}`"))
}

impl Family {
    pub(super) fn contains(&self, class: &str) -> bool {
        self.classes.contains(&class)
    }

    /// Returns the keys that are identical in all members, except those that a larger family lists.
    pub(super) fn keys(&self) -> Keys {
        let members = self
            .classes
            .iter()
            .map(|class| Keys::from_plugin(&find_plugin(class)));
        let mut keys = members
            .reduce(|common, other| common.intersection(&other))
            .unwrap();
        for other in &FAMILIES {
            if other.classes.len() > self.classes.len()
                && self.classes.iter().all(|class| other.contains(class))
            {
                keys = keys.difference(&other.keys());
            }
        }
        keys
    }
}
