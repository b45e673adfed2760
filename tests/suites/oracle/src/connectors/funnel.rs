//! A transform that sends all records to one topic, and adds a header with the original topic, partition and
//! timestamp. One topic keeps the order of all records, and saves the broker from creating a topic for each table.

use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectRecord, Result, Topic, Value};

use crate::keys::ORIGIN;

const TOPIC: &str = "topic";

#[derive(Debug)]
struct Funnel {
    topic: Topic,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new().define(ConfigKey::string(TOPIC).high().doc("The topic for all records"))
}

pub(super) fn create(config: &ConfigMap) -> Result<Box<dyn Transform>> {
    let topic = config_def().parse(config)?.string(TOPIC).into();
    Ok(Box::new(Funnel { topic }))
}

impl Transform for Funnel {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let text =
            |number: Option<i64>| number.map_or_else(|| "null".to_owned(), |number| number.to_string());
        let partition = text(record.partition.take().map(i64::from));
        let origin = format!("{} {partition} {}", record.topic, text(record.timestamp.take()));
        record.headers.add(ORIGIN, None, Value::from(origin.as_str()));
        record.topic = self.topic.clone();
        Ok(Some(record))
    }
}
