//! Loads the REST API with many clients, some of them misbehaving, while a source runs at full speed.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use towpath_kafka::TopicWatcher;
use towpath_testkit::{Service, Services, wait_until};

use crate::Outcome;
use crate::report::print_line;
use crate::systems::Towpath;

const CLIENTS: u32 = 200;
const REQUESTS_EACH: u32 = 50;
/// The pause between a client's requests.
const PAUSE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(60);
const PATHS: [&str; 3] = [
    "/connectors?expand=status",
    "/connectors/orders/status",
    "/connectors/orders/config",
];
const HEAD: &str =
    "POST /connectors HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length:";
const OVERSIZED_BYTES: u64 = 11 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) async fn run() -> Outcome<()> {
    let services = Services::private(&[Service::Kafka]).await?;
    let folder = tempfile::tempdir()?;
    let towpath = Towpath::start(services.kafka_bootstrap(), folder.path(), "").await?;
    let source = json!({
        "connector.class": "Datagen", "kafka.topic": "orders", "quickstart": "orders", "max.interval": "0",
    });
    towpath.rest.create("orders", &source).await?;
    let watcher = TopicWatcher::new(services.kafka_bootstrap(), "orders");
    let is_warm = || async { watcher.end_offset(TIMEOUT).await.unwrap_or(0) > 1_000_000 };
    wait_until("the broker to warm up", TIMEOUT, is_warm).await?;

    let quiet = tokio::time::sleep(PAUSE * REQUESTS_EACH);
    let (before, ()) = rate_during(quiet, &towpath, &watcher).await?;
    let memory = towpath.control_plane.usage()?.resident_bytes;
    let clients: JoinSet<_> = (0..CLIENTS)
        .map(|number| client(towpath.rest.base.clone(), number))
        .collect();
    let (during, times) = rate_during(clients.join_all(), &towpath, &watcher).await?;
    let times: Result<Vec<_>, _> = times.into_iter().collect();
    let mut times = times
        .map_err(|error| format!("a request went wrong: {error:?}"))?
        .concat();
    times.sort_unstable();
    let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    let peak = towpath.control_plane.usage()?.peak_resident_bytes;
    print_line(&format!(
        "{} good requests: median {median:.1?}, p99 {p99:.1?}",
        times.len()
    ));
    print_line(&format!(
        "control plane: {} MB before, {} MB at most",
        memory / 1_000_000,
        peak / 1_000_000
    ));
    print_line(&format!(
        "records per CPU-second: {before:.0} before, {during:.0} meanwhile"
    ));
    towpath.stop().await
}

/// Measures the worker's records per CPU-second while `work` runs.
async fn rate_during<T>(
    work: impl Future<Output = T>,
    towpath: &Towpath,
    topic: &TopicWatcher,
) -> Outcome<(f64, T)> {
    let records = topic.end_offset(TIMEOUT).await.ok_or("Kafka does not answer")?;
    let cpu = towpath.worker.usage()?.cpu;
    let outcome = work.await;
    let records = u32::try_from(topic.end_offset(TIMEOUT).await.ok_or("Kafka does not answer")? - records)?;
    Ok((
        f64::from(records) / (towpath.worker.usage()?.cpu - cpu).as_secs_f64(),
        outcome,
    ))
}

/// Runs one client and returns the latencies of its valid requests. A fifth of its requests are malformed, two never
/// finish, and one is too large.
async fn client(base: String, number: u32) -> Result<Vec<Duration>, BoxError> {
    let http = towpath_testkit::http::client();
    let mut paths = PATHS.iter().cycle();
    let mut times = Vec::new();
    let mut stalled = Vec::new();
    tokio::time::sleep(PAUSE * number / CLIENTS).await;

    for turn in (number..number + REQUESTS_EACH).map(|turn| turn % REQUESTS_EACH) {
        match turn {
            0..5 => expect(send(&base, "NOT HTTP\r\n\r\n").await?, "400").await?,
            5..10 => expect(send(&base, &format!("{HEAD} 3\r\n\r\n{{\"n")).await?, "400").await?,
            10 => stalled.push(send(&base, HEAD).await?),
            11 => stalled.push(send(&base, &format!("{HEAD} 900\r\n\r\n{{")).await?),
            12 => {
                let mut stream = send(&base, &format!("{HEAD} {OVERSIZED_BYTES}\r\n\r\n")).await?;
                tokio::io::copy(&mut tokio::io::repeat(b' ').take(OVERSIZED_BYTES), &mut stream).await?;
                expect(stream, "413").await?;
            }
            _ => {
                let began = Instant::now();
                let path = paths.next().ok_or("no path")?;
                http.get(format!("{base}{path}"))
                    .send()
                    .await?
                    .error_for_status()?
                    .bytes()
                    .await?;
                times.push(began.elapsed());
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(times)
}

async fn send(base: &str, text: &str) -> Result<TcpStream, BoxError> {
    let mut stream = TcpStream::connect(base.trim_start_matches("http://")).await?;
    stream.write_all(text.as_bytes()).await?;
    Ok(stream)
}

async fn expect(mut stream: TcpStream, status: &str) -> Result<(), BoxError> {
    let mut line = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut line).await?;
    if line.ends_with(status.as_bytes()) {
        return Ok(());
    }
    Err(format!("{status} was expected, not {}", String::from_utf8_lossy(&line)).into())
}
