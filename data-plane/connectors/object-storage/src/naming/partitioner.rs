//! Confluent's object names: `<topics.dir>/<topic>/<directory>/<topic>+<partition>+<offset>`.

use towpath_connect::config_def::Validator;
use towpath_connect::data::java_text;
use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{ConfigKey, ConnectRecord, Result, SinkRecord, Type, Value};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{choice, list, long, text};
use towpath_java_time::zone::{UTC, Zone};

use super::path_format::PathFormat;
use super::{Name, Timestamps, escape_path_segment, field, field_error, usable};
use crate::settings::{Values, class_name};
use crate::zone::read_zone;

pub(crate) struct Partitioner {
    root: String,
    slash: String,
    plus: String,
    digits: usize,
    tombstones: String,
    schema_affix: String,
    by: By,
}

enum By {
    Partition,
    Fields(Vec<String>),
    Time(Box<Periods>),
}

struct Periods {
    timestamps: Timestamps,
    duration_ms: i64,
    zone: Zone,
    format: PathFormat,
    /// The start time and directory of the previous record's period, cached because the next record usually shares it.
    last: (Option<i64>, String),
}

const CLASSES: &str = "`DefaultPartitioner`, `FieldPartitioner`, `TimeBasedPartitioner`, `DailyPartitioner` or `HourlyPartitioner`";

pub(super) fn keys() -> Vec<ConfigKey> {
    vec![
        text("topics.dir", "topics").doc("The top directory; may be empty."),
        text("directory.delim", "/").doc("The delimiter between directories."),
        text("file.delim", "+").doc("The delimiter between topic, partition and offset."),
        long("filename.offset.zero.pad.width", 10)
            .valid(Validator::Between(0, 40))
            .doc("The width to which offsets in object names are zero-padded."),
        text(
            "partitioner.class",
            "io.confluent.connect.storage.partitioner.DefaultPartitioner",
        )
        .doc(CLASSES),
        list("partition.field.name", "").doc("The fields for `FieldPartitioner`."),
        long("partition.duration.ms", -1)
            .valid(Validator::AtLeast(-1))
            .doc("The period of a directory, for `TimeBasedPartitioner` only."),
        text("path.format", "").doc("The Joda-Time pattern of a directory, for `TimeBasedPartitioner` only."),
        text("locale", "").doc("The language of words in `path.format`."),
        text("timezone", "").doc("The time zone for time-based partitioners and scheduled rotation."),
        text("timestamp.extractor", "Wallclock")
            .doc("For time-based partitioners: `Wallclock`, `Record` or `RecordField`."),
        text("timestamp.field", "timestamp").doc("The field for `RecordField`."),
        text("tombstone.encoded.partition", "tombstone").doc("The directory of tombstones."),
        choice("s3.schema.partition.affix.type", &["NONE", "PREFIX", "SUFFIX"])
            .doc("Where to add the directory `schema_name=<name>`."),
    ]
}

impl Partitioner {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let part = |key| usable(key, values.text(key));
        let slash = part("directory.delim")?;
        let plus = part("file.delim")?;
        if plus.chars().all(|c| c.is_ascii_digit()) {
            return Err(SettingError::new(
                "file.delim",
                "must not be empty or a number: different objects would get the same name",
            ));
        }
        Ok(Self {
            root: match part("topics.dir")?.trim_matches('/') {
                "" => String::new(),
                root => format!("{root}{slash}"),
            },
            digits: values.count("filename.offset.zero.pad.width"),
            tombstones: part("tombstone.encoded.partition")?,
            schema_affix: values.word("s3.schema.partition.affix.type"),
            by: By::read(values, &slash)?,
            slash,
            plus,
        })
    }

    pub(super) fn timestamps(&self) -> Option<&Timestamps> {
        match &self.by {
            By::Time(periods) => Some(&periods.timestamps),
            By::Partition | By::Fields(_) => None,
        }
    }

    pub(super) fn place(&mut self, sink_record: &SinkRecord, now: i64) -> Result<(Name, i64)> {
        let record = &sink_record.record;
        let time = self
            .timestamps()
            .map_or(Ok(now), |timestamps| timestamps.extract(record, now))?;
        let origin = sink_record.original_topic();
        let partition = sink_record.original_partition();
        let Self {
            root, slash, plus, ..
        } = self;

        let directory = match &mut self.by {
            _ if record.value.is_null() => self.tombstones.clone(),
            By::Partition => format!("partition={partition}"),
            By::Fields(names) => {
                let directories = names.iter().map(|name| field_directory(record, name));
                directories.collect::<Result<Vec<_>>>()?.join(slash)
            }
            By::Time(periods) => periods.directory(time)?.to_owned(),
        };

        let schema = || {
            escape_path_segment(
                record
                    .value_schema
                    .as_ref()
                    .and_then(|schema| schema.name())
                    .unwrap_or("null"),
            )
        };
        let directory = match self.schema_affix.as_str() {
            "prefix" => format!("schema_name={}{slash}{directory}", schema()),
            "suffix" => format!("{directory}{slash}schema_name={}", schema()),
            _ => directory,
        };

        let before = format!(
            "{root}{}{slash}{directory}{slash}{origin}{plus}{partition}{plus}",
            record.topic
        );
        Ok((
            Name {
                before,
                digits: self.digits,
                after: String::new(),
            },
            time,
        ))
    }
}

impl By {
    fn read(values: &Values<'_>, slash: &str) -> Result<Self, SettingError> {
        let missing = |key| SettingError::new(key, "must be set for this `partitioner.class`");
        let daily = format!("'year='YYYY'{slash}month='MM'{slash}day='dd");

        let (duration_ms, pattern) = match class_name(values, "partitioner.class") {
            "DefaultPartitioner" => return Ok(Self::Partition),
            "FieldPartitioner" => {
                return match values.list("partition.field.name") {
                    [] => Err(missing("partition.field.name")),
                    names => Ok(Self::Fields(names.to_vec())),
                };
            }
            "DailyPartitioner" => (MILLIS_PER_DAY, daily),
            "HourlyPartitioner" => (MILLIS_PER_DAY / 24, format!("{daily}'{slash}hour='HH")),
            "TimeBasedPartitioner" => (
                values
                    .positive("partition.duration.ms")
                    .ok_or_else(|| missing("partition.duration.ms"))?,
                values
                    .text("path.format")
                    .trim_end_matches(slash)
                    .trim_start_matches('/')
                    .to_owned(),
            ),
            _ => return Err(SettingError::unknown_class("partitioner.class", CLASSES)),
        };

        let format = PathFormat::parse(&pattern).map_err(|rest| SettingError::new("path.format", rest))?;
        match format.format(0, UTC).unwrap_or_default().as_str() {
            "" => return Err(missing("path.format")),
            example => usable("path.format", &format!("topic{slash}{example}{slash}object"))?,
        };
        let locale = values.word("locale");
        if format.has_words && !matches!(locale.split(['-', '_']).next(), Some("" | "en" | "us")) {
            return Err(SettingError::new(
                "locale",
                "must be English when `path.format` has names of months or days",
            ));
        }

        Ok(Self::Time(Box::new(Periods {
            timestamps: Timestamps::read(values)?,
            duration_ms,
            zone: read_zone(values, "timezone")?,
            format,
            last: (None, String::new()),
        })))
    }
}

impl Periods {
    fn directory(&mut self, time: i64) -> Result<&str> {
        let local = self.zone.local_millis(time);
        let start = local.saturating_sub(local.rem_euclid(self.duration_ms));
        if self.last.0 != Some(start) {
            self.last = (Some(start), self.format.format(start, self.zone)?);
        }
        Ok(&self.last.1)
    }
}

fn field_directory(record: &ConnectRecord, name: &str) -> Result<String> {
    let is_plain = |value: &&Value| {
        matches!(value, Value::Null | Value::String(_) | Value::Boolean(_)) || value.as_integer().is_some()
    };
    let value = field(&record.value, name).filter(is_plain).ok_or_else(|| {
        let message = format!(
            "field \"{name}\" of `partition.field.name` must be present, as text, an integer, a boolean or null"
        );
        field_error(record, name, message, |schema| {
            matches!(
                schema.kind(),
                Type::String | Type::Boolean | Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64
            ) && !matches!(schema.name(), Some(logical::DATE | logical::TIME | logical::TIMESTAMP))
        })
    })?;
    Ok(format!(
        "{name}={}",
        escape_path_segment(&java_text::to_string(value))
    ))
}
