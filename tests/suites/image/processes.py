"""Checks the entry point, and that health checks leave no process behind, with or without it."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from signal import SIGTERM

from tests.harness.checks import DEADLINE, eventually_equal, expect

from .engines import Container, Engine, Spec, list_processes
from .roles import await_health

HEALTH_CHECKS = 1000
# One `exec` runs this many, because entering the container takes longer than a check.
CHECKS_PER_EXEC = 100


def expect_no_zombies(name: str, exec_prefix: list[str]) -> None:
    """Every process is a zombie from its exit until its parent waits, so only lasting ones count."""

    def count() -> int:
        return sum(process.state == "Z" for process in list_processes(exec_prefix))

    eventually_equal(f"the zombies in {name}", count, 0)


def check_entry_point(engine: Engine, image: str) -> None:
    with engine.run("exit-code", Spec(image, ("sh", "-c", "exit 7"))) as container:
        expect("the command's exit code", container.process.wait(DEADLINE), 7)

    with engine.run("version", Spec(image, ("towpath", "--version"))) as container:
        expect("the exit code of `towpath --version`", container.process.wait(DEADLINE), 0)
        expect("the first word of its output", container.log.read_text().split()[:1], ["towpath"])

    with engine.run("orphan", Spec(image)) as container:
        await_health(container, 0, "listening")
        orphan = int(container.exec("sh", "-c", "sleep infinity >/dev/null 2>&1 & echo $!"))
        container.exec("sh", "-c", f"kill {orphan}")

        def is_listed() -> bool:
            return any(process.pid == orphan for process in list_processes(container.exec_prefix))

        eventually_equal("whether the killed orphan is listed", is_listed, False)
        expect("the exit code after SIGTERM", container.stop(SIGTERM), 0)
    print("ok: the entry point reaps orphans, and passes on arguments, SIGTERM and exit codes", flush=True)


def repeat_health_check(container: Container) -> None:
    await_health(container, 0, '"healthy"')

    loop = f'for _ in $(seq {CHECKS_PER_EXEC}); do "$@"; done'
    for _ in range(HEALTH_CHECKS // CHECKS_PER_EXEC):
        output = container.exec("sh", "-ec", loop, "sh", *container.health_command)
        expect("the healthy responses", output.count('"healthy"'), CHECKS_PER_EXEC)

    expect_no_zombies(container.log.stem, container.exec_prefix)


def check_no_zombies(engine: Engine, image: str) -> None:
    """A server takes the longest path through the health check."""
    spec = Spec(image, ("towpath-start",), env={"TOWPATH_NO_KAFKA": "true"})
    with (
        engine.run("checked-with-tini", spec) as with_tini,
        engine.run("checked-without-tini", replace(spec, replaces_entry_point=True)) as without_tini,
        ThreadPoolExecutor() as pool,
    ):
        list(pool.map(repeat_health_check, [with_tini, without_tini]))

        for container, expected in (with_tini, "tini"), (without_tini, "towpath"):
            name = container.exec("cat", "/proc/1/comm").strip()
            expect(f"process 1 of {container.log.stem}", name, expected)
    print(f"ok: {HEALTH_CHECKS} health checks leave no zombie, with or without the entry point", flush=True)
