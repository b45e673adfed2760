//! Process metrics: the version, OS statistics, and the three JVM metrics that Kafka Connect dashboards query.

use std::borrow::Cow;

use towpath_telemetry::metrics::process::Process;
use towpath_telemetry::metrics::{Kind, Label, Samples, length, number};
use towpath_transport::Tls;

use super::Metrics;
use super::names::{Group, Names, jmx};
use crate::VERSION;

const ADMIN_CLIENT: Group = Group {
    domain: "admin-client",
    name: "admin-client",
};

pub(super) fn write_process(out: &mut dyn Samples, names: Names, metrics: &Metrics) {
    let process = Process::now();
    process.write(out);
    if let Some(expires) = metrics.tls.as_ref().and_then(Tls::expires) {
        let help = "When the TLS certificate of this process expires, since the Unix epoch";
        out.family("towpath_certificate_expiry_timestamp_seconds", Kind::Gauge, help);
        out.sample(&[], number(expires));
    }

    write_as_java(out, &process);
    write_version(out, names, &metrics.worker_id, process.began_seconds);
    out.family(
        &names.name(ADMIN_CLIENT, "connection-count"),
        Kind::Gauge,
        "Admin clients in use; each is created for one request",
    );
    let id: Label<'_> = (names.client_keys().0, Cow::Borrowed("connector-adminclient"));
    out.sample(&[id], length(metrics.clients.admin_client_count()));
}

/// Writes process statistics under JVM metric names, so that memory and thread panels have data.
fn write_as_java(out: &mut dyn Samples, process: &Process) {
    let area = |area: &'static str| -> [Label<'static>; 1] { [("area", Cow::Borrowed(area))] };
    out.family(
        "jvm_memory_used_bytes",
        Kind::Gauge,
        "Resident memory of this process, which is not a JVM",
    );
    if let Some(bytes) = process.resident_bytes {
        out.sample(&area("heap"), bytes);
    }

    out.family(
        "jvm_threads_current",
        Kind::Gauge,
        "Threads of this process, which is not a JVM",
    );
    if let Some(threads) = process.threads {
        out.sample(&[], threads);
    }

    out.family(
        "jvm_gc_collection_seconds_sum",
        Kind::Counter,
        "Always 0: this process has no garbage collector",
    );
    out.sample(&[("gc", Cow::Borrowed("none"))], 0.0);
}

fn write_version(out: &mut dyn Samples, names: Names, worker: &str, began: Option<f64>) {
    // Kafka Connect reports the version for both the worker and its group membership client.
    let ids = [jmx(worker), jmx(&format!("connect-{worker}")).into_owned().into()];
    let client = names.client_keys().0;
    let version = |id: &Cow<'_, str>| -> [Label<'_>; 2] {
        [
            ("version", Cow::Borrowed(VERSION)),
            (client, Cow::Owned(id.to_string())),
        ]
    };

    match names {
        Names::Strimzi => {
            out.family(
                "kafka_connect_version_info",
                Kind::Untyped,
                "1 for the version of the worker",
            );
            ids.iter().for_each(|id| out.sample(&version(id), 1.0));

            out.family(
                "kafka_connect_start_time_seconds",
                Kind::Gauge,
                "Start time of the worker, since the Unix epoch",
            );
            for id in &ids {
                if let Some(began) = began {
                    out.sample(&[(client, id.clone())], began);
                }
            }
        }
        Names::Confluent => {
            out.family(
                "kafka_connect_app_info",
                Kind::Untyped,
                "Always 1; the labels describe the worker",
            );
            for id in &ids {
                out.sample(&version(id), 1.0);
                if let Some(began) = began {
                    let began = format!("{:.0}", began * 1_000.0);
                    out.sample(&[("start_time_ms", began.into()), (client, id.clone())], 1.0);
                }
            }
        }
    }
}
