"""The command line of `tests/run convergence`."""

import argparse
import itertools
import os
import secrets
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from . import report, self_check
from .cases import Case, engines_of, generate
from .cluster import Cluster
from .engines import POSTGRES, SOURCES, TARGETS
from .ordered import cases as ordered_cases
from .ordered import pairs
from .ordered.trial import OrderedTrial
from .recovery import RecoveryTrial
from .servers import MAX_JOBS, Servers
from .topics import Topics
from .trial import Environment, Result, Trial, run_case

# Later failures have their script only in their file.
PRINTED_SCRIPTS = 3
DISASTERS_PER_CORE = 5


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
    add("--seed", type=positive, default=1, help="the first seed (1); 1000000 to 1999999 have disasters")
    add("--cases", type=positive, default=30, help="the number of cases (30)")
    add("--only", type=positive, nargs="+", metavar="SEED", help="run exactly these seeds")
    add("--source", choices=SOURCES, action="append", help="skip the seeds of other sources")
    add(
        "--target",
        choices=TARGETS,
        action="append",
        help="skip the seeds of other targets; with --all-pairs, the targets of every case",
    )
    add(
        "--jobs",
        type=positive,
        help=f"the number of concurrent cases (16, or 5 with --all-pairs), at most {MAX_JOBS}",
    )
    add("--deadline", type=positive, default=40, help="the seconds without progress until a case fails (40)")
    add("--programs", type=Path, default=target / "debug", help="the folder of Towpath's programs")
    add("--logs", type=Path, default=target / "convergence", help="the folder for logs and failed cases")
    add("--print", action="store_true", help="print the scripts instead of running them")
    arguments = parser.parse_args()
    arguments.jobs = arguments.jobs or (5 if arguments.all_pairs else 16)
    if arguments.all_pairs and not arguments.ordered:
        parser.error("--all-pairs needs --ordered")
    if arguments.jobs > MAX_JOBS:
        parser.error(f"--jobs must be at most {MAX_JOBS}, or the servers run out of connections")
    engines = {*(arguments.source or ()), *(arguments.target or ())}
    if arguments.ordered and not arguments.all_pairs and engines - {POSTGRES}:
        parser.error(f"with --ordered, engines other than {POSTGRES} need --all-pairs")
    return arguments


def choose_seeds(arguments: argparse.Namespace) -> list[int]:
    def is_wanted(seed: int) -> bool:
        if arguments.all_pairs:
            return pairs.source_of(seed) in (arguments.source or SOURCES)
        source, target = (POSTGRES, POSTGRES) if arguments.ordered else engines_of(seed)
        return source in (arguments.source or SOURCES) and target in (arguments.target or TARGETS)

    wanted = filter(is_wanted, itertools.count(arguments.seed))
    return list(dict.fromkeys(arguments.only or itertools.islice(wanted, arguments.cases)))


def choose_cases(arguments: argparse.Namespace) -> tuple[list[Case], str]:
    """Also returns the options that, with a seed, select one of the cases."""
    seeds, targets = choose_seeds(arguments), arguments.target or ()
    if arguments.all_pairs:
        options = " --target ".join([" --ordered --all-pairs", *targets])
        return [pairs.generate(seed, targets) for seed in seeds], options
    if arguments.ordered:
        return list(map(ordered_cases.generate, seeds)), " --ordered"
    return list(map(generate, seeds)), ""


def trial_for(case: Case) -> type[Trial]:
    if case.is_ordered:
        return OrderedTrial
    return RecoveryTrial if case.disaster else Trial


def run_cases(
    environment: Environment, cases: list[Case], jobs: int, logs: Path, options: str
) -> list[Result]:
    results: list[Result] = []
    failures = 0
    pool = ThreadPoolExecutor(jobs)
    try:
        for future in as_completed(
            pool.submit(run_case, environment, case, trial_for(case)) for case in cases
        ):
            result = future.result()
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
                print(f"{len(results)} of {len(cases)} cases, {failures} failures", flush=True)
            if exited := environment.cluster.exited_processes():
                raise RuntimeError(f"{', '.join(exited)} ended unexpectedly: see the logs in {logs}")
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    return results


def main() -> int:
    arguments = parse_arguments()
    cases, options = choose_cases(arguments)
    if arguments.print:
        print("\n\n".join(case.script() for case in cases))
        return 0
    self_check.check_near_misses()
    # SIGTERM must stop the cluster too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    tag = secrets.token_hex(2)
    logs = arguments.logs / f"{time.strftime('%Y%m%d-%H%M%S')}-{tag}"
    logs.mkdir(parents=True)
    servers = Servers(["kafka", *(engine for case in cases for engine in (case.source, *case.targets))])
    kafka = servers.addresses["KAFKA_BOOTSTRAP"]
    started = time.monotonic()
    with Cluster(arguments.programs, kafka, logs) as cluster:
        environment = Environment(servers, Topics(kafka), cluster, tag, arguments.deadline)
        results = run_cases(
            environment,
            [case for case in cases if trial_for(case) is not RecoveryTrial],
            arguments.jobs,
            logs,
            options,
        )
        # On an overloaded machine, mere lag would count as a copy that lacks data while it is healthy.
        jobs = min(arguments.jobs, DISASTERS_PER_CORE * (os.cpu_count() or 1))
        results += run_cases(
            environment, [case for case in cases if trial_for(case) is RecoveryTrial], jobs, logs, options
        )
    print(f"\n{report.summary(results, time.monotonic() - started)}\nthe logs are in {logs}")
    return int(not all(result.verdict.outcome.passes for result in results))


sys.exit(main())
