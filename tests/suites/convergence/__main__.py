"""The command line of `tests/run convergence`."""

import argparse
import itertools
import os
import secrets
import signal
import sys
import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from pathlib import Path

from tests.harness import links
from tests.harness.cluster import Cluster
from tests.harness.engines import CLICKHOUSE, ORDERED_TARGETS, POSTGRES, SOURCES, TARGETS
from tests.harness.local_server import LocalServer
from tests.harness.servers import MAX_JOBS, Servers
from tests.harness.topics import Topics

from . import report, self_check
from .cases import Case, engines_of, generate
from .defaults import cases as defaults_cases
from .defaults.cases import DefaultsCase
from .defaults.trial import REGISTRY, DefaultsTrial
from .hiding import cases as hiding_cases
from .hiding.cases import HidingCase
from .hiding.operators import ReplicateProcess
from .hiding.trial import HidingTrial
from .observer import cases as observed_cases
from .observer.cases import ObservedCase
from .observer.sources import Sources
from .observer.trial import WORKERS, run_block
from .ordered import cases as ordered_cases
from .ordered import pairs, scans
from .ordered.load_trial import LoadTrial, LocalLoadTrial
from .ordered.loads import LoadCase
from .ordered.local_trial import LocalTrial, NoTopics
from .ordered.scan_trial import LocalScanTrial, ScanTrial
from .ordered.trial import OrderedTrial
from .recovery import RecoveryTrial
from .shaped import cases as shaped_cases
from .shaped.cases import ShapedCase
from .shaped.trial import LocalShapedTrial, ShapedTrial
from .trial import Environment, Result, Trial, run_case

# Later failures have their script only in their file.
PRINTED_SCRIPTS = 3
DISASTERS_PER_CORE = 5
WITHOUT_KAFKA: dict[type[Trial], type[Trial]] = {
    OrderedTrial: LocalTrial,
    ScanTrial: LocalScanTrial,
    LoadTrial: LocalLoadTrial,
    ShapedTrial: LocalShapedTrial,
    HidingTrial: HidingTrial,
}


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("it must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
    parser = argparse.ArgumentParser(
        prog="tests/run convergence",
        description="Copies random tables through changes and faults, and compares them with their copies.",
    )
    add = parser.add_argument
    add("--ordered", action="store_true", help="test ordered copies; every third seed has a disaster")
    add("--all-pairs", action="store_true", help="with --ordered: any source, and three targets in each case")
    add("--shaped", action="store_true", help="test ordered copies with random --where and --embed rules")
    add("--hiding", action="store_true", help="test that hidden data stays hidden through migrations")
    add("--defaults", action="store_true", help="test connectors that have only their required keys")
    add("--no-kafka", action="store_true", help="with --hiding, --ordered or --shaped: use the local log")
    add("--scans", action="store_true", help="with --ordered: load in many scans, with faults and locks")
    add(
        "--observer",
        action="store_true",
        help="test the effects on the source's application, in both formats",
    )
    add(
        "--seed",
        type=positive,
        default=1,
        help="the first seed (1); 1000000 to 1999999 have disasters;"
        " with --all-pairs, 20000000 to 20999999 have kills during loads over delayed links",
    )
    add("--cases", type=positive, default=30, help="the number of cases (30)")
    add("--only", type=positive, nargs="+", metavar="SEED", help="run exactly these seeds")
    add("--source", choices=SOURCES, action="append", help="skip the seeds of other sources")
    add(
        "--target",
        choices=ORDERED_TARGETS,
        action="append",
        help="skip the seeds of other targets; with --all-pairs or --shaped, the targets of every case;"
        " with --hiding, the targets to choose from",
    )
    add(
        "--jobs",
        type=positive,
        help="the number of concurrent cases (16; 8 with --hiding or --shaped;"
        f" 5 with --all-pairs or --no-kafka), at most {MAX_JOBS}",
    )
    add(
        "--deadline",
        type=positive,
        help="the seconds without progress until a case fails"
        " (40; 120 with --observer, --no-kafka, --scans or --shaped)",
    )
    add("--programs", type=Path, default=target / "debug", help="the folder of Towpath's programs")
    add("--logs", type=Path, default=target / "convergence", help="the folder for logs and failed cases")
    add("--print", action="store_true", help="print the scripts instead of running them")
    arguments = parser.parse_args()
    check_arguments(parser, arguments)
    # After a long fault, the connectors' retries have backed off.
    has_long_faults = arguments.observer or arguments.no_kafka or arguments.scans or arguments.shaped
    arguments.deadline = arguments.deadline or (120 if has_long_faults else 40)
    usual_jobs = 8 if arguments.hiding or arguments.shaped else 16
    arguments.jobs = arguments.jobs or (5 if arguments.all_pairs or arguments.no_kafka else usual_jobs)
    return arguments


def check_arguments(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    if arguments.observer + arguments.ordered + arguments.shaped + arguments.defaults + arguments.hiding > 1:
        parser.error("choose only one of --defaults, --hiding, --observer, --ordered and --shaped")
    if arguments.observer and (arguments.target or arguments.jobs):
        parser.error("--observer cannot be combined with --target or --jobs")
    if (arguments.all_pairs or arguments.scans) and not arguments.ordered:
        parser.error("--all-pairs and --scans need --ordered")
    if arguments.no_kafka and not (arguments.hiding or arguments.ordered or arguments.shaped):
        parser.error("--no-kafka needs --hiding, --ordered or --shaped")
    if arguments.jobs and arguments.jobs > MAX_JOBS:
        parser.error(f"--jobs must be at most {MAX_JOBS}, or the servers run out of connections")
    engines = {*(arguments.source or ()), *(arguments.target or ())}
    if CLICKHOUSE in engines and not (arguments.all_pairs or arguments.hiding or arguments.shaped):
        parser.error(f"--target {CLICKHOUSE} needs --ordered --all-pairs, --hiding or --shaped")
    if arguments.ordered and not arguments.all_pairs and engines - {POSTGRES}:
        parser.error(f"with --ordered, engines other than {POSTGRES} need --all-pairs")


def choose_seeds(arguments: argparse.Namespace) -> list[int]:
    def is_wanted(seed: int) -> bool:
        if arguments.observer:
            return observed_cases.generate(seed).source in (arguments.source or SOURCES)
        if arguments.hiding:
            return hiding_cases.source_of(seed) in (arguments.source or SOURCES)
        if arguments.shaped:
            return shaped_cases.source_of(seed) in (arguments.source or SOURCES)
        if arguments.all_pairs:
            return pairs.source_of(seed) in (arguments.source or SOURCES)
        source, target = (POSTGRES, POSTGRES) if arguments.ordered else engines_of(seed)
        return source in (arguments.source or SOURCES) and target in (arguments.target or TARGETS)

    wanted = filter(is_wanted, itertools.count(arguments.seed))
    return list(dict.fromkeys(arguments.only or itertools.islice(wanted, arguments.cases)))


def choose_cases(arguments: argparse.Namespace) -> tuple[list[Case], str]:
    """Also returns the options that, with a seed, select one of the cases."""
    seeds, targets = choose_seeds(arguments), arguments.target or ()
    if arguments.observer:
        return list(map(observed_cases.generate, seeds)), " --observer"
    if arguments.defaults:
        return list(map(defaults_cases.generate, seeds)), " --defaults"
    if arguments.hiding:
        options = " --target ".join([" --hiding" + " --no-kafka" * arguments.no_kafka, *targets])
        return [hiding_cases.generate(seed, targets) for seed in seeds], options
    if arguments.shaped:
        options = " --target ".join([" --shaped" + " --no-kafka" * arguments.no_kafka, *targets])
        return [shaped_cases.generate(seed, targets, arguments.no_kafka) for seed in seeds], options
    ordered = " --ordered" + " --no-kafka" * arguments.no_kafka
    if arguments.all_pairs:
        options = " --target ".join([f"{ordered} --all-pairs", *targets])
        return [pairs.generate(seed, targets, arguments.no_kafka) for seed in seeds], options
    if arguments.ordered:
        return [ordered_cases.generate(seed, no_kafka=arguments.no_kafka) for seed in seeds], ordered
    return list(map(generate, seeds)), ""


def trial_for(case: Case) -> type[Trial]:
    if isinstance(case, DefaultsCase):
        return DefaultsTrial
    if isinstance(case, HidingCase):
        return HidingTrial
    if isinstance(case, ShapedCase):
        return ShapedTrial
    if isinstance(case, LoadCase):
        return LoadTrial
    if case.is_ordered:
        return ScanTrial if case.has_scans else OrderedTrial
    return RecoveryTrial if case.disaster else Trial


def run_concurrently(run: Callable[[Case], Result], cases: list[Case], jobs: int) -> Iterator[Result]:
    pool = ThreadPoolExecutor(jobs)
    try:
        for future in as_completed(pool.submit(run, case) for case in cases):
            yield future.result()
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def run_cases(environment: Environment, cases: list[Case], jobs: int) -> Generator[Result]:
    def run(case: Case) -> Result:
        return run_case(environment, case, trial_for(case))

    if observed := [case for case in cases if isinstance(case, ObservedCase)]:
        for block in sorted({case.block for case in observed}):
            yield from run_block(environment, [case for case in observed if case.block == block])
        return
    yield from run_concurrently(run, [case for case in cases if trial_for(case) is not RecoveryTrial], jobs)
    # On an overloaded machine, mere lag would count as a copy that lacks data while it is healthy.
    jobs = min(jobs, DISASTERS_PER_CORE * (os.cpu_count() or 1))
    yield from run_concurrently(run, [case for case in cases if trial_for(case) is RecoveryTrial], jobs)


def run_on_kafka(
    arguments: argparse.Namespace, cases: list[Case], servers: Servers, logs: Path, tag: str
) -> Generator[Result]:
    sources = Sources([case.source for case in cases], servers) if arguments.observer else None
    kafka = servers.addresses["KAFKA_BOOTSTRAP"]
    with Cluster(arguments.programs, kafka, logs, WORKERS if arguments.observer else 2) as cluster:
        environment = Environment(servers, Topics(kafka), cluster, tag, arguments.deadline, sources=sources)
        with closing(run_cases(environment, cases, arguments.jobs)) as finished:
            for result in finished:
                yield result
                cluster.check_running()


def run_without_kafka(
    arguments: argparse.Namespace, cases: list[Case], servers: Servers, logs: Path, tag: str
) -> Generator[Result]:
    self_checked: set[str] = set()

    def run(case: Case) -> Result:
        folder = logs / f"seed-{case.seed}"
        folder.mkdir()
        process = ReplicateProcess if isinstance(case, HidingCase) else LocalServer
        with process(arguments.programs, folder) as server:
            environment = Environment(servers, NoTopics(), server, tag, arguments.deadline, self_checked)
            return run_case(environment, case, WITHOUT_KAFKA[trial_for(case)])

    yield from run_concurrently(run, cases, arguments.jobs)


def report_each(finished: Generator[Result], count: int, logs: Path, options: str) -> list[Result]:
    results: list[Result] = []
    failures = 0
    with closing(finished):
        for result in finished:
            results.append(result)
            if not result.verdict.outcome.passes:
                failures += 1
                print(
                    report.describe(result, logs, options, with_script=failures <= PRINTED_SCRIPTS),
                    flush=True,
                )
            elif result.verdict.details or result.rejections or result.is_inconclusive or result.journal:
                report.describe(result, logs, options, with_script=False)
            if len(results) % 50 == 0:
                print(f"{len(results)} of {count} cases, {failures} failures", flush=True)
    return results


def main() -> int:
    arguments = parse_arguments()
    cases, options = choose_cases(arguments)
    if arguments.scans:
        cases = [case if isinstance(case, LoadCase) else scans.extend(case) for case in cases]
        options += " --scans"
    if arguments.print:
        print("\n\n".join(case.script() for case in cases))
        return 0
    self_check.check_near_misses()
    # SIGTERM must stop the cluster too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    tag = secrets.token_hex(2)
    logs = arguments.logs / f"{time.strftime('%Y%m%d-%H%M%S')}-{tag}"
    logs.mkdir(parents=True)
    source_engines = [] if arguments.observer else [case.source for case in cases]
    target_engines = [engine for case in cases for engine in case.targets]
    proxies = [links.SERVICE for case in cases if isinstance(case, LoadCase)]
    registry = [REGISTRY] if arguments.defaults else []
    kafka = [] if arguments.no_kafka else ["kafka"]
    servers = Servers([*source_engines, *target_engines, *proxies, *registry, *kafka])
    started = time.monotonic()
    run = run_without_kafka if arguments.no_kafka else run_on_kafka
    results = report_each(run(arguments, cases, servers, logs, tag), len(cases), logs, options)
    print(f"\n{report.summary(results, time.monotonic() - started)}\nthe logs are in {logs}")
    return int(not all(result.verdict.outcome.passes for result in results))


sys.exit(main())
