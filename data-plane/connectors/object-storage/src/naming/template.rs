//! Aiven's object names, built from a template such as `{{topic}}-{{partition}}-{{start_offset}}`.

use towpath_connect::{ConfigKey, Result, SinkRecord};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{choice, text};
use towpath_java_time::zone::{UTC, Zone};

use super::path_format::PathFormat;
use super::{Name, Timestamps, usable};
use crate::format::Compression;
use crate::settings::Values;
use crate::zone::read_zone;

pub(crate) struct Template {
    pieces: Vec<Piece>,
    timestamps: Timestamps,
    zone: Zone,
}

enum Piece {
    Text(String),
    Topic,
    Partition {
        digits: usize,
    },
    Offset {
        digits: usize,
    },
    Time(PathFormat),
    /// `{{utc_date}}`: the current UTC date, regardless of the source and zone configured for `{{timestamp}}`.
    UtcDate(PathFormat),
}

const VARIABLES: &str = "must have `{{topic}}`, `{{partition}}` and one `{{start_offset}}`, and may have \
                         `{{timestamp:unit=…}}` and `{{utc_date}}`; other variables need the Java connector on `plugin.path`";
const PREFIX_VARIABLES: &str = "may have `{{topic}}`, `{{partition}}`, `{{timestamp:unit=…}}` and `{{utc_date}}`; other \
                                variables need the Java connector on `plugin.path`";

pub(super) fn keys() -> Vec<ConfigKey> {
    vec![
        text("file.name.template", "").doc("The name of an object, unless `aws.s3.prefix` is set."),
        text("aws.s3.prefix", "").doc("The prefix of object names, before the topic, partition and offset."),
        text("file.name.timestamp.timezone", "UTC").doc("The time zone of `{{timestamp}}`."),
        choice("file.name.timestamp.source", &["wallclock", "event"]).doc("The source of `{{timestamp}}`."),
        text("timestamp.timezone", "").doc("The time zone of `{{timestamp}}` in `aws.s3.prefix`."),
        text("timestamp.source", "")
            .doc("The source of `{{timestamp}}` in `aws.s3.prefix`: `wallclock` or `event`."),
    ]
}

impl Template {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let extension = Compression::read(values)?.extension();
        let (key, template) = if let Some(prefix) = values.optional("aws.s3.prefix") {
            (
                "aws.s3.prefix",
                [
                    prefix,
                    "{{topic}}-{{partition}}-{{start_offset:padding=true}}",
                    extension,
                ]
                .concat(),
            )
        } else {
            let default = ["{{topic}}-{{partition}}-{{start_offset}}", extension].concat();
            (
                "file.name.template",
                values
                    .optional("file.name.template")
                    .map_or(default, str::to_owned),
            )
        };

        let has_prefix = key == "aws.s3.prefix";
        let variables = if has_prefix { PREFIX_VARIABLES } else { VARIABLES };
        let pieces = parse(&usable(key, &template)?).ok_or_else(|| SettingError::new(key, variables))?;
        let has_time = pieces.iter().any(|piece| matches!(piece, Piece::Time(_)));
        // For a time in `aws.s3.prefix`, the `timestamp.*` keys take precedence over `file.name.timestamp.*`.
        let [source, zone] = ["timestamp.source", "timestamp.timezone"].map(|own| {
            if has_prefix && has_time && values.optional(own).is_some() {
                own.to_owned()
            } else {
                format!("file.name.{own}")
            }
        });

        Ok(Self {
            pieces,
            timestamps: match values.word(&source).as_str() {
                "event" => Timestamps::Record,
                "wallclock" => Timestamps::WallClock,
                _ => return Err(SettingError::unknown_value(&source, "`wallclock` or `event`")),
            },
            zone: read_zone(values, &zone)?,
        })
    }

    pub(super) fn name(&self, record: &SinkRecord, now: i64) -> Result<Name> {
        let mut name = Name::default();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => name.after += text,
                Piece::Topic => name.after += record.original_topic(),
                Piece::Partition { digits } => {
                    name.after += &format!("{:0digits$}", record.original_partition());
                }
                Piece::Time(format) => {
                    let time = self.timestamps.extract(&record.record, now)?;
                    name.after += &format.format(self.zone.local_millis(time), self.zone)?;
                }
                Piece::UtcDate(format) => name.after += &format.format(now, UTC)?,
                Piece::Offset { digits } => {
                    name.before = std::mem::take(&mut name.after);
                    name.digits = *digits;
                }
            }
        }
        Ok(name)
    }
}

fn parse(mut template: &str) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    while let Some((text, rest)) = template.split_once("{{") {
        let (variable, rest) = rest.split_once("}}")?;
        pieces.push(Piece::Text(text.to_owned()));
        pieces.push(match variable.trim().trim_end_matches(":padding=false") {
            "topic" => Piece::Topic,
            "partition" => Piece::Partition { digits: 0 },
            "partition:padding=true" => Piece::Partition { digits: 10 },
            "start_offset" => Piece::Offset { digits: 0 },
            "start_offset:padding=true" => Piece::Offset { digits: 20 },
            "utc_date" => Piece::UtcDate(PathFormat::parse("yyyy-MM-dd").ok()?),
            other => Piece::Time(PathFormat::parse(other.strip_prefix("timestamp:unit=")?).ok()?),
        });
        template = rest;
    }
    pieces.push(Piece::Text(template.to_owned()));

    let is_unique = pieces.iter().any(|piece| matches!(piece, Piece::Topic))
        && pieces
            .iter()
            .any(|piece| matches!(piece, Piece::Partition { .. }))
        && pieces
            .iter()
            .filter(|piece| matches!(piece, Piece::Offset { .. }))
            .count()
            == 1;
    is_unique.then_some(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    const PIECES: [&str; 5] = [
        "{{topic}}",
        "{{ partition }}",
        "{{start_offset}}",
        "é}}/",
        "{{timestamp:unit=HH}}",
    ];

    proptest! {
        #[test]
        fn template_requires_topic_partition_and_offset(pieces in prop::sample::subsequence(&PIECES, 0..=5).prop_shuffle()) {
            let is_complete = PIECES[..3].iter().all(|piece| pieces.contains(piece));
            prop_assert_eq!(super::parse(&pieces.concat()).is_some(), is_complete);
            let unclosed = pieces.concat() + "{{";
            prop_assert!(super::parse(&unclosed).is_none());
        }
    }
}
