"""Runs deploy/compose/compose.yaml, without Prometheus and Grafana, through restarts and a change of UID.

The broker runs from Kafka's jars in Towpath's image, with the file's settings, so that no image is pulled.
"""

import json
import secrets
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.harness.checks import DEADLINE, eventually, eventually_equal, expect, run_program
from tests.harness.json_http import request
from tests.harness.servers import SERVICES
from tests.harness.topics import Topics

from .engines import CHECKOUT, VOLUME, list_processes
from .processes import expect_no_zombies
from .published import OTHER_USER, expect_reachable

COMPOSE_FILE = CHECKOUT / "deploy/compose/compose.yaml"
NODES = ["node-1", "node-2", "node-3"]
WORKERS = ["worker-1", "worker-2"]
TOWPATH = NODES + WORKERS
# The ports that the file publishes.
REST = "127.0.0.1:8083"
GRPC = "127.0.0.1:7083"
KAFKA = "127.0.0.1:9092"
LINES_PER_STEP = 100
# Like Kafka's image, it turns KAFKA_NODE_ID into node.id. Compose reads `$$` as `$`.
BROKER_SCRIPT = r"""
    env | sed -n 's/^KAFKA_//p' | sed -E 's/^[^=]*/\L&/; :dots; s/^([^=]*)_/\1./; t dots' >/tmp/broker
    set -- java -Xmx512m -XX:TieredStopAtLevel=1 -cp '/opt/jars/*'
    "$$@" kafka.tools.StorageTool format --ignore-formatted --cluster-id compose --config /tmp/broker
    exec "$$@" kafka.Kafka /tmp/broker"""


def fetch_kafka_jars() -> Path:
    command = run_program(SERVICES, "kafka-tool", "java").splitlines()
    return Path(command[command.index("-cp") + 1]).parent


class Project(ExitStack):
    """The Compose file under a name of its own. On exit, it saves the logs and removes everything."""

    def __init__(self, image: str, kafka_jars: Path, folder: Path) -> None:
        super().__init__()
        self.image = image
        self._folder = folder
        self._name = f"towpath-test-{secrets.token_hex(4)}"
        self._override = folder / "compose-override.json"
        self._lines = 0

        self._services: dict[str, dict[str, Any]] = {name: {"image": image} for name in TOWPATH}
        self._services["kafka"] = {
            "image": image,
            "user": "0:0",
            "command": ["sh", "-ec", BROKER_SCRIPT],
            "volumes": [f"{kafka_jars}:/opt/jars:ro"],
            # Replaces the image's anonymous volume, which a plain `down` would leave behind.
            "tmpfs": [VOLUME],
            "healthcheck": {"test": ["CMD", "bash", "-c", ": </dev/tcp/127.0.0.1/9094"], "interval": "1s"},
        }
        self.callback(self.down, "--volumes")

    def compose(self, *arguments: str) -> str:
        self._override.write_text(json.dumps({"services": self._services}))
        files = [f"--file={COMPOSE_FILE}", f"--file={self._override}"]
        return run_program(SERVICES, "compose-tool", f"--project-name={self._name}", *files, *arguments)

    def up(self) -> None:
        """Returns once Docker's own health checks have passed."""
        self.compose("up", "--detach", "--wait", f"--wait-timeout={DEADLINE - 10}", "kafka", *TOWPATH)
        health = {name: self.inspect(name)["State"]["Health"]["Status"] for name in TOWPATH}
        expect("the health of the services", health, dict.fromkeys(TOWPATH, "healthy"))

    def down(self, *options: str) -> None:
        # The logs end with the containers, and should include the shutdown.
        self.compose("stop")
        with (self._folder / "compose.log").open("a") as log:
            log.write(self.compose("logs", "--no-color"))

        self.compose("down", *options)

    def set_user(self, user: str) -> None:
        for name in TOWPATH:
            self._services[name]["user"] = user

    def container(self, service: str) -> str:
        return f"{self._name}-{service}-1"

    def volume(self, name: str) -> str:
        return f"{self._name}_{name}"

    def inspect(self, service: str) -> dict[str, Any]:
        (details,) = json.loads(run_program("docker", "inspect", self.container(service)))
        return dict(details)

    def exec_prefix(self, service: str) -> list[str]:
        return ["docker", "exec", self.container(service)]

    def append_lines(self) -> None:
        first = self._lines + 1
        self._lines += LINES_PER_STEP
        run_program(*self.exec_prefix("worker-1"), "sh", "-c", f"seq {first} {self._lines} >>in")

    def written_lines(self) -> list[str]:
        return [str(line + 1) for line in range(self._lines)]

    def copied_lines(self) -> list[str]:
        """Waits for the last line. It reads in the other worker, with which the volume is shared."""

        def read_to_last_line() -> list[str]:
            lines = run_program(*self.exec_prefix("worker-2"), "cat", "out").split()
            return lines if str(self._lines) in lines else []

        return eventually(f"line {self._lines}", read_to_last_line)

    def expect_each_line_once(self) -> None:
        expect("the copied lines", self.copied_lines(), self.written_lines())


def check_first_start(project: Project, kcctl: Path) -> None:
    project.up()
    expect_reachable(REST, GRPC, kcctl)
    Topics(KAFKA).create("lines", 1)

    project.append_lines()
    source = {"connector.class": "FileStreamSource", "file": f"{VOLUME}/in", "topic": "lines"}
    sink = {"connector.class": "FileStreamSink", "file": f"{VOLUME}/out", "topics": "lines"}
    for name, config in ("source", source), ("sink", sink):
        request("POST", f"http://{REST}/connectors", {"name": name, "config": config})
    project.expect_each_line_once()

    for service in TOWPATH:
        expect_no_zombies(service, project.exec_prefix(service))
    print("ok: the Compose file becomes healthy, and copies a file through its published ports", flush=True)


def check_restart(project: Project) -> None:
    project.compose("stop", *TOWPATH)
    codes = {name: project.inspect(name)["State"]["ExitCode"] for name in TOWPATH}
    expect("the exit codes after `stop`", codes, dict.fromkeys(TOWPATH, 0))

    project.up()
    project.append_lines()
    project.expect_each_line_once()
    print("ok: after a restart, the connectors resume without repeating a line", flush=True)


def check_changed_user(project: Project) -> None:
    """Follows docs/reference/image.md."""
    project.down()
    project.set_user(OTHER_USER)

    def run_on_volume(volume: str, user: str, *command: str) -> subprocess.CompletedProcess[str]:
        options = ["--rm", "--network=none", f"--user={user}", f"--volume={project.volume(volume)}:{VOLUME}"]
        line = ["docker", "run", *options, project.image, *command]
        return subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE, check=False)

    refused = run_on_volume("node-1", OTHER_USER)
    is_explained = refused.returncode != 0 and "denied" in refused.stderr
    expect(f"whether a node fails on another UID's files, with `{refused.stderr}`", is_explained, True)

    for volume in *NODES, "files":
        changed = run_on_volume(volume, "0:0", "chown", "-R", OTHER_USER, VOLUME)
        expect("the exit code of chown", changed.returncode, 0)

    project.up()
    expect("the worker's UID", run_program(*project.exec_prefix("worker-1"), "id", "-u").strip(), "1000")
    project.append_lines()
    project.expect_each_line_once()
    print(f"ok: after `down` and `chown -R`, the cluster resumes as {OTHER_USER}", flush=True)


def check_crash(project: Project) -> None:
    """The container must end with its program, or the restart policy would not apply."""
    node = project.exec_prefix("node-1")
    (program,) = (process for process in list_processes(node) if process.parent == 1)
    # The container's end may kill this command too.
    subprocess.run([*node, "sh", "-c", f"kill -s KILL {program.pid}"], timeout=DEADLINE, check=False)

    eventually_equal("the restarts of node-1", lambda: project.inspect("node-1")["RestartCount"], 1)
    connectors = eventually("REST after the crash", lambda: request("GET", f"http://{REST}/connectors"))
    expect("the connectors", sorted(connectors), ["sink", "source"])

    project.append_lines()
    expect("the lines lost in the crash", set(project.written_lines()) - set(project.copied_lines()), set())
    print("ok: Docker restarts a node whose program was killed, and the copy continues", flush=True)


def check_compose(image: str, kafka_jars: Path, kcctl: Path, folder: Path) -> None:
    with Project(image, kafka_jars, folder) as project:
        check_first_start(project, kcctl)
        check_restart(project)
        check_changed_user(project)
        # Last, because only graceful stops promise that no line repeats.
        check_crash(project)
