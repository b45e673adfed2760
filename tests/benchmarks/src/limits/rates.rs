//! Measures a connector's rate over ten seconds under a limit, and again from two seconds after each change of it.

use std::path::Path;
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::wait_until;

use super::TIMEOUT;
use super::endpoint::Endpoint;
use super::topics::{RECORD_BYTES, Topics};
use crate::Outcome;
use crate::group::Group;
use crate::report::print_line;

const WINDOW: Duration = Duration::from_secs(10);
/// A changed limit must hold after this time.
const SETTLE: Duration = Duration::from_secs(2);
/// The limits in records per second, in the order in which they are set.
const LIMITS: [u32; 3] = [2000, 400, 4000];
/// Enough records for all of [`LIMITS`].
const BACKLOG: usize = 160_000;

struct Case {
    name: &'static str,
    tasks: u16,
    /// For a sink, the number of partitions that have records.
    filled: Option<u16>,
    limits_bytes: bool,
}

pub(super) async fn run(topics: &Topics, endpoint: &Endpoint, folder: &Path) -> Outcome<()> {
    let group = Group::start(&topics.bootstrap, folder, 1, 3).await?;
    print_line("case                    limit/s  measured/s   error  task restarts");
    for (name, tasks, filled, limits_bytes) in [
        ("source-1-task", 1, None, false),
        ("source-8-tasks", 8, None, false),
        ("sink-1-task", 1, Some(1), false),
        ("sink-8-tasks", 8, Some(8), false),
        ("sink-8-tasks-1-busy", 8, Some(1), false),
        ("sink-8-tasks-bytes", 8, Some(8), true),
    ] {
        let case = Case {
            name,
            tasks,
            filled,
            limits_bytes,
        };
        topics.create(name, tasks).await?;

        let config = match filled {
            Some(partitions) => {
                let each = BACKLOG / usize::from(partitions);
                for partition in 0..partitions {
                    let first = usize::from(partition) * each;
                    topics.write(name, partition, first..first + each)?;
                }
                topics.flush()?;
                endpoint.sink(name, tasks)
            }
            None => json!({
                "connector.class": "io.confluent.kafka.connect.datagen.DatagenConnector", "kafka.topic": name,
                "quickstart": "pageviews", "max.interval": "0", "tasks.max": tasks.to_string(),
            }),
        };

        let count = || match case.filled {
            Some(_) => Ok(endpoint.count(name)),
            None => topics.records(name, tasks),
        };

        measure(&group, &case, config, count).await?;
        group.nodes[0].rest.delete(name).await?;
    }
    Ok(())
}

async fn measure(
    group: &Group,
    case: &Case,
    mut config: Value,
    count: impl Fn() -> Outcome<usize>,
) -> Outcome<()> {
    let rest = &group.nodes[0].rest;
    let name = case.name;
    let (key, scale) = match case.limits_bytes {
        true => ("byte.rate.limit", u32::try_from(RECORD_BYTES)?),
        false => ("record.rate.limit", 1),
    };

    let starts = || group.logged("task started", "no such connector");
    let expected_starts = starts()? + usize::from(case.tasks);
    for limit in LIMITS {
        config[key] = json!((limit * scale).to_string());
        let path = format!("/connectors/{name}/config");
        let (status, body) = rest.call(Method::PUT, &path, Some(&config)).await?;
        if !status.is_success() {
            return Err(format!("connector \"{name}\" was refused: {body}").into());
        }

        let is_flowing = || async { count().is_ok_and(|count| count > 0) };
        wait_until("the first records", TIMEOUT, is_flowing).await?;
        tokio::time::sleep(SETTLE).await;

        let before = count()?;
        let began = Instant::now();
        tokio::time::sleep(WINDOW).await;
        let rate = f64::from(u32::try_from(count()? - before)?) / began.elapsed().as_secs_f64();
        print_line(&format!(
            "{name:<22}{:>9}{:>12.0}{:>+6.1} %{:>15}",
            limit * scale,
            rate * f64::from(scale),
            (rate / f64::from(limit) - 1.0) * 100.0,
            starts()?.saturating_sub(expected_starts),
        ));
    }
    Ok(())
}
