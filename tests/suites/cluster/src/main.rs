//! Executes runs for consecutive seeds and prints how to reproduce the failed ones. Exits with 1 if a run found a
//! violation, and with 2 if a run could not be executed.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use towpath_cluster::{Plan, Report, RunError, replicated, run};

const NOT_MADE: u8 = 2;

#[derive(Debug, Parser)]
#[command(about = "Real processes in network namespaces under seeded faults")]
struct Args {
    /// Number of runs, using consecutive seeds.
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// The first seed; random by default.
    #[arg(long)]
    seed: Option<u64>,
    /// How long faults are injected in each run, in seconds.
    #[arg(long, default_value_t = 45)]
    seconds: u64,
    /// Use three brokers and keyed records, and restart the brokers while tasks move.
    #[arg(long)]
    replicated: bool,
    /// Also keep the logs of runs that passed.
    #[arg(long)]
    keep: bool,
}

fn main() -> io::Result<ExitCode> {
    let args = Args::parse();
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        // Dropping the future stops every process that the runs have started.
        tokio::select! {
            code = make_runs(&args) => code,
            _ = interrupt.recv() => Ok(ExitCode::from(NOT_MADE)),
            _ = terminate.recv() => Ok(ExitCode::from(NOT_MADE)),
        }
    })
}

async fn make_runs(args: &Args) -> io::Result<ExitCode> {
    let first = args.seed.unwrap_or_else(|| u64::from(rand::random::<u16>()));
    let mut passed = 0;
    let mut failed = 0;
    let mut not_made = 0;
    for seed in first..first + args.runs {
        let begin = Instant::now();
        let faulty = Duration::from_secs(args.seconds);
        let folder = tempfile::Builder::new()
            .prefix(&format!("towpath-cluster-{seed}-"))
            .tempdir()?;
        // Let other users enter the folder, because some servers run as another user.
        std::fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o711))?;

        let outcome = if args.replicated {
            replicated::run(seed, faulty, folder.path()).await
        } else {
            run(&Plan::new(seed, faulty), folder.path()).await
        };
        match &outcome {
            Ok(report) if report.violations.is_empty() => passed += 1,
            Ok(_) => failed += 1,
            Err(_) => not_made += 1,
        }

        tell(seed, &outcome, begin.elapsed())?;
        if args.keep || outcome.is_err() || outcome.is_ok_and(|report| !report.violations.is_empty()) {
            let folder = folder.keep();
            let mut out = io::stdout().lock();
            writeln!(out, "  logs and events: {}", folder.display())?;
            writeln!(
                out,
                "  repeat it with: tests/run cluster --seed {seed} --seconds {}{}",
                args.seconds,
                if args.replicated { " --replicated" } else { "" }
            )?;
        }
    }

    writeln!(
        io::stdout(),
        "{passed} runs passed, {failed} failed, {not_made} could not be executed"
    )?;
    Ok(match (failed, not_made) {
        (0, 0) => ExitCode::SUCCESS,
        (0, _) => ExitCode::from(NOT_MADE),
        _ => ExitCode::FAILURE,
    })
}

fn tell(seed: u64, outcome: &Result<Report, RunError>, took: Duration) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match outcome {
        Ok(report) => {
            let verdict = if report.violations.is_empty() {
                "passed"
            } else {
                "FAILED"
            };
            writeln!(
                out,
                "seed {seed}: {verdict} after {:.0} s: {} faults, {} numbers, {} duplicates, {} requests, settled \
                 after {:.1} s",
                took.as_secs_f64(),
                report.faults,
                report.numbers,
                report.repeats,
                report.requests,
                report.settled_after.as_secs_f64()
            )?;

            if let Some(gap) = report.silent_leader_gap {
                let seconds = gap.as_secs_f64();
                writeln!(
                    out,
                    "  the longest gap in the data with a frozen or cut-off leader was {seconds:.1} s"
                )?;
            }
            if let Some(stayed) = report.stayed {
                writeln!(
                    out,
                    "  {stayed} source tasks stayed on their workers while the control plane was down, and were checked for \
                     duplicates"
                )?;
            }
            if report.hanging > 0 {
                writeln!(
                    out,
                    "  Kafka had left {} transactions hanging, which were aborted",
                    report.hanging
                )?;
            }

            for violation in &report.violations {
                writeln!(out, "  {violation}")?;
            }
        }
        Err(error) => {
            writeln!(out, "seed {seed}: could not be executed: {error}")?;
            let mut cause = std::error::Error::source(error);
            while let Some(error) = cause {
                writeln!(out, "  because {error}")?;
                cause = error.source();
            }
        }
    }
    Ok(())
}
