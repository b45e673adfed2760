//! Compares Apicurio's Avro converter in Kafka Connect with Towpath's implementation of the same class, using one
//! schema registry.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value as Json, json};

use crate::areas::{Summary, show};
use crate::records::{Case, CaseOutcome, Mismatch, Runner, Way, differences};
use crate::{Outcome, generate};

const CONVERTER: &str = "io.apicurio.registry.utils.converter.AvroConverter";
/// A Java-only resolver that uses the registry's Confluent API; see `tests/benchmarks/java`.
const RESOLVER: &str = "towpath.benchmarks.RememberedSchemas";
/// The length of the wire format header: a zero byte and the schema ID.
const HEAD: usize = 5;

/// Sends records through sources, then sends the bytes that Kafka Connect wrote through sinks.
pub(crate) async fn compare(
    runner: &mut Runner<'_>,
    registry: &str,
    seed: u64,
    count: usize,
) -> Outcome<Summary> {
    let mut config = converter_settings("value", registry);
    config.insert(
        "key.converter".into(),
        "org.apache.kafka.connect.storage.StringConverter".into(),
    );

    let cases = generate::structured(seed, count / 2, &config);
    let mut schemas = Schemas::new(registry);
    let mut mismatches = Vec::new();
    let mut read_back = Vec::new();

    for (case, mut outcomes) in cases.iter().zip(runner.run(&cases).await?) {
        let written = outcomes[0]
            .written
            .iter()
            .map(|record| json!({ "value": record["value"] }));
        read_back.push(Case {
            way: Way::Sink,
            records: written.collect(),
            ..case.clone()
        });
        for outcome in &mut outcomes {
            schemas.inline_schemas(outcome).await?;
        }
        note(case, &outcomes, &mut mismatches);
    }

    read_back.retain(|case| !case.records.is_empty());
    for (case, outcomes) in read_back.iter().zip(runner.run(&read_back).await?) {
        note(case, &outcomes, &mut mismatches);
    }

    let summary = Summary {
        area: "avro",
        cases: cases
            .iter()
            .chain(&read_back)
            .map(|case| case.records.len())
            .sum(),
        mismatches: mismatches.len(),
    };
    show(&mismatches)?;
    Ok(summary)
}

/// The settings that select the converter for a `role`, which is `key` or `value`.
pub(crate) fn converter_settings(role: &str, registry: &str) -> BTreeMap<String, String> {
    [
        ("", CONVERTER),
        (".apicurio.registry.url", registry),
        (".apicurio.registry.auto-register", "true"),
        (".apicurio.registry.schema-resolver", RESOLVER),
        // Use short timeouts, because under load the registry occasionally fails to respond.
        (".http.connect.timeout.ms", "2000"),
        (".http.read.timeout.ms", "3000"),
    ]
    .map(|(key, text)| (format!("{role}.converter{key}"), text.to_owned()))
    .into()
}

fn note(case: &Case, outcomes: &[CaseOutcome; 2], mismatches: &mut Vec<Mismatch>) {
    let mut differences = differences(case, outcomes);
    // When both systems reject a record, ignore the wording, because Towpath uses that of Confluent's converter.
    differences
        .retain(|found| found.java == "none" || !found.towpath.contains("Failed to serialize Avro data"));
    // Likewise for registry errors, which in Java are worded by the test's resolver.
    differences.retain(|found| found.towpath == "none" || !found.java.contains("the registry answered"));
    if !differences.is_empty() {
        let case = case.clone();
        mismatches.push(Mismatch { case, differences });
    }
}

/// A cache of the registry's schemas. Each system registers its own schema text, so IDs may differ for equal schemas.
struct Schemas<'r> {
    registry: &'r str,
    client: reqwest::Client,
    known: HashMap<u32, Json>,
}

impl<'r> Schemas<'r> {
    fn new(registry: &'r str) -> Self {
        Self {
            registry,
            client: towpath_testkit::http::client(),
            known: HashMap::new(),
        }
    }

    async fn inline_schemas(&mut self, outcome: &mut CaseOutcome) -> Outcome<()> {
        for record in &mut outcome.written {
            let bytes = match &record["value"] {
                Json::String(text) => text.clone().into_bytes(),
                other => BASE64.decode(other["$bytes"].as_str().unwrap_or_default())?,
            };
            if let Some((&[0, a, b, c, d], payload)) = bytes.split_first_chunk::<HEAD>() {
                let schema = self.get(u32::from_be_bytes([a, b, c, d])).await?;
                record["value"] = json!({ "schema": schema, "payload": BASE64.encode(payload) });
            }
        }
        Ok(())
    }

    async fn get(&mut self, id: u32) -> Outcome<Json> {
        if let Some(schema) = self.known.get(&id) {
            return Ok(schema.clone());
        }
        let answer = self
            .client
            .get(format!("{}/schemas/ids/{id}", self.registry))
            .send()
            .await?;
        let answer: Json = answer.json().await?;
        let text = answer["schema"]
            .as_str()
            .ok_or_else(|| format!("the registry has no schema {id}: {answer}"))?;
        let schema: Json = serde_json::from_str(text)?;
        self.known.insert(id, schema.clone());
        Ok(schema)
    }
}
