"""Runs Towpath as one process on its local log, without Kafka."""

import errno
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self, override

from .cluster import LEASE_MS, Cluster
from .json_http import request
from .waiting import wait_until


class LocalProcess(Cluster):
    """A `towpath` command that is its own control plane and worker. Each start has its own output file."""

    def __init__(self, programs: Path, logs: Path) -> None:
        super().__init__(programs.resolve(), kafka="", logs=logs)
        self.arguments: list[str] = []
        self.rest_port = self._rest.rpartition(":")[2]
        self._disk = self._folder / "disk"
        self._disk.mkdir()
        self._launcher: list[str] = []
        # The path of the disk from outside the process's mount namespace.
        self._visible_disk = self._disk

    def __enter__(self) -> Self:
        return self

    def spawn(self) -> None:
        name = f"worker-{self.kills}"
        command = [str(self._programs / "towpath"), *self.arguments, f"--data-dir={self._disk}/data"]
        with (self._logs / f"{name}.log").open("wb") as log:
            self._processes[name] = subprocess.Popen([*self._launcher, *command], stdout=log, stderr=log)

    def start(self) -> None:
        self.spawn()
        self.await_worker()

    def await_worker(self) -> None:
        if not wait_until(lambda: self.exited_processes() or self._has_workers(), 120):
            raise RuntimeError(f"towpath did not start: see the logs in {self._logs}")
        self.check_running()

    def kill(self) -> None:
        self.check_running()
        self.reap()

    def reap(self) -> None:
        _, process = self._processes.popitem()
        process.kill()
        process.wait()
        self._kills += 1

    def crash(self) -> None:
        """Kills the process, and leaves the restart to `restart_if_exited`."""
        for process in list(self._processes.values()):
            process.kill()

    def restart_if_exited(self) -> None:
        """Does what a supervisor does."""
        if self.exited_processes():
            self.reap()
            self.spawn()

    def kill_worker(self, name: str | None) -> None:
        self.kill()
        self.start()

    def owns_pipeline(self) -> bool:
        return self.arguments[:1] == ["replicate"]

    @override
    def request(self, method: str, path: str, body: object = None) -> Any:
        token_file = self._visible_disk / "data" / "api-token"
        token = token_file.read_text().partition("\n")[0] if token_file.exists() else ""
        return request(method, f"http://{self._rest}{path}", body, token)

    def output(self) -> str:
        """Returns the output since the last start."""
        return (self._logs / f"worker-{self.kills}.log").read_text(errors="replace")

    def mount_disk(self, size: int, cleanup: ExitStack) -> None:
        """Puts the data directory on a tmpfs. In a namespace, it needs no root and cannot be left mounted."""
        script = f'mount -t tmpfs -o size={size} towpath "$0" && echo mounted && exec cat'
        command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, str(self._disk)]
        owner = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        cleanup.enter_context(owner)
        if not (owner.stdout and owner.stdout.readline()):
            raise RuntimeError("cannot mount a tmpfs: a case with a full disk needs user namespaces")
        self._launcher = ["nsenter", f"--target={owner.pid}", "--user", "--mount", "--preserve-credentials"]
        self._visible_disk = Path(f"/proc/{owner.pid}/root{self._disk}")

    def fill_disk(self) -> None:
        assert self._launcher, "only the case's own tmpfs may be filled"
        with (self._visible_disk / "ballast").open("ab", buffering=0) as ballast:
            try:
                while True:
                    ballast.write(bytes(2**20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def free_disk(self) -> None:
        (self._visible_disk / "ballast").unlink()


class LocalServer(LocalProcess):
    """`towpath server --no-kafka`."""

    def __init__(self, programs: Path, logs: Path) -> None:
        super().__init__(programs, logs)
        properties = self._folder / "worker.properties"
        properties.write_text("worker.admin.listener=127.0.0.1:0\n")
        self.arguments = [
            *("server", "--no-kafka", f"--lease-ms={LEASE_MS}", f"--rest-address={self._rest}"),
            *(f"--grpc-address={self._grpc}", f"--peer-address={self._peer}", str(properties)),
        ]

    @property
    def log_folder(self) -> Path:
        return self._visible_disk / "data" / "log"
