//! `tests/bench expressions`: the time that the transform `Compute` takes per record, without a converter or a broker.

use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Value, json};
use towpath_builtins::converters::JsonConverter;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, Converter, ConverterRole, PluginFactory, Topic, Transform};

use crate::report::{cell, median, print_row};
use crate::{Outcome, quiet};

/// The records that are prepared and then timed together, like those of one poll.
const BATCH: u32 = 500;

struct Case {
    name: &'static str,
    settings: &'static [(&'static str, &'static str)],
    /// Whether the row is the `after` of a change event.
    is_change_event: bool,
    /// How many records of a batch the transform must keep.
    kept: u32,
}

/// Each filter reads both of its fields in every record.
const CASES: [Case; 4] = [
    Case {
        name: "filter",
        settings: &[("keep.if", "value.city == 'Rotterdam' && value.quantity >= 50")],
        is_change_event: false,
        kept: BATCH / 2,
    },
    Case {
        name: "filter-cdc-decimal",
        settings: &[("keep.if", "value.op == 'd' || value.after.net > 100")],
        is_change_event: true,
        kept: BATCH / 2,
    },
    Case {
        name: "set-decimal",
        settings: &[
            ("set.value.gross", "decimals.round(value.net * 1.19, 2)"),
            ("schema.value.gross", "decimal(2)"),
        ],
        is_change_event: false,
        kept: BATCH,
    },
    Case {
        name: "set-string",
        settings: &[("set.value.label", "value.customer + ', ' + value.city")],
        is_change_event: false,
        kept: BATCH,
    },
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of batches of 500 records per run
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    batches: u32,
    /// Number of runs per case; the median is reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    quiet::wait().await?;
    print_row("case", "", &["ns per record"]);
    for case in &CASES {
        let runs = (0..args.runs).map(|_| case.measure(args.batches));
        let runs = runs.collect::<Outcome<Vec<f64>>>()?;
        print_row(case.name, "", &[cell((Some(median(&runs, |run| *run)), 0))]);
    }
    Ok(())
}

impl Case {
    /// Returns the nanoseconds per record. Records are converted for each batch, because editing a clone could cost a copy.
    fn measure(&self, batches: u32) -> Outcome<f64> {
        let mut transform = self.transform()?;
        let mut converter = JsonConverter::new(&ConfigMap::new(), ConverterRole::Value)?;
        let messages = Vec::from_iter((0..BATCH).map(|number| self.message(number)));
        let topic = Topic::from("orders");

        let mut elapsed = Duration::ZERO;
        let mut records = Vec::new();
        for _ in 0..batches {
            records.clear();
            for message in &messages {
                let read = converter.to_connect(&topic, Some(message))?;
                records.push(ConnectRecord::of_value(topic.clone(), read.schema, read.value));
            }

            let began = Instant::now();
            let mut kept = 0;
            for record in &mut records {
                kept += u32::from(transform.apply_in_place(black_box(record), RecordOrigin::Source)?);
            }
            elapsed += began.elapsed();

            if kept != self.kept {
                return Err(format!("{} kept {kept} records instead of {}", self.name, self.kept).into());
            }
        }
        Ok(elapsed.as_secs_f64() * 1e9 / f64::from(batches) / f64::from(BATCH))
    }

    fn transform(&self) -> Outcome<Box<dyn Transform>> {
        let new = towpath_expressions::plugins()
            .into_iter()
            .find_map(|plugin| match plugin.factory {
                PluginFactory::Transform(new) => Some(new),
                _ => None,
            });
        let new = new.ok_or("the transform `Compute` is missing")?;
        Ok(new(&self.settings.iter().copied().collect())?)
    }

    /// Returns a record as JSON with its schema.
    fn message(&self, number: u32) -> Bytes {
        // This visits the numbers below 100 in an irregular order.
        let percent = number * 37 % 100;
        let row = json!({
            "id": number, "customer": format!("Customer {number}"), "city": "Rotterdam", "quantity": percent,
            "net": f64::from(percent * 2) + 0.25, "gift": false, "note": null, "created": 1_700_000_000_000_u64,
        });
        if !self.is_change_event {
            return json!({"schema": row_schema("value"), "payload": row})
                .to_string()
                .into();
        }

        let fields = [
            row_schema("before"),
            row_schema("after"),
            json!({"field": "op", "type": "string"}),
        ];
        let schema = json!({"type": "struct", "name": "shop.public.orders.Envelope", "fields": fields});
        let event = json!({"before": null, "after": row, "op": "c"});
        json!({"schema": schema, "payload": event}).to_string().into()
    }
}

fn row_schema(field: &str) -> Value {
    json!({"field": field, "type": "struct", "name": "shop.public.orders.Value", "optional": true, "fields": [
        {"field": "id", "type": "int64"},
        {"field": "customer", "type": "string"},
        {"field": "city", "type": "string"},
        {"field": "quantity", "type": "int32"},
        {"field": "net", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
        {"field": "gift", "type": "boolean"},
        {"field": "note", "type": "string", "optional": true},
        {"field": "created", "type": "int64"},
    ]})
}
