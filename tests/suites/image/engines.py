"""Builds and runs images with Docker, or with buildah and bubblewrap, which need no engine or cgroups."""

import json
import os
import re
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL, Signals
from typing import Any

from tests.harness.checks import DEADLINE, eventually, expect, run_program

from .debian import CACHE, base_archive

CHECKOUT = Path(__file__).resolve().parents[3]
DOCKERFILE = CHECKOUT / "deploy/docker/Dockerfile"
VOLUME = "/var/lib/towpath"
BASE_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"


@dataclass(frozen=True)
class Spec:
    """A container with a read-only root, a tmpfs on /tmp, no capabilities and a new host name."""

    image: str
    command: tuple[str, ...] = ()
    user: str = ""
    env: dict[str, str] = field(default_factory=dict)
    # A volume's name, or a folder's absolute path. The default is an anonymous volume.
    volume: str = ""
    # Read-only mounts, by target.
    mounts: dict[str, Path] = field(default_factory=dict)
    # `host` or `none`, or with Docker also `bridge`.
    network: str = "none"
    # With `bridge`: the container's ports, by the address at which they are published.
    published: dict[str, int] = field(default_factory=dict)
    # Kubernetes' `command` replaces the entry point, so that the command becomes process 1.
    replaces_entry_point: bool = False


@dataclass(frozen=True)
class Process:
    pid: int
    name: str
    state: str
    parent: int


def list_processes(exec_prefix: list[str]) -> list[Process]:
    """Lists a container's processes. The image has no `ps`."""
    # A process may end between the listing and the reading.
    text = run_program(*exec_prefix, "sh", "-c", "cat /proc/[0-9]*/stat 2>/dev/null || true")
    rows = re.findall(r"^(\d+) \((.*)\) (\S) (\d+) ", text, re.MULTILINE)
    expect("whether process 1 is listed", any(row[0] == "1" for row in rows), True)
    return [Process(int(pid), name, state, int(parent)) for pid, name, state, parent in rows]


@dataclass
class Container:
    process: subprocess.Popen[bytes]
    log: Path
    exec_prefix: list[str]
    # The command that sends a signal to PID 1, with `{}` for the signal's name.
    kill_command: str
    health_command: list[str]

    def exec(self, *command: str) -> str:
        return run_program(*self.exec_prefix, *command)

    def health(self) -> tuple[int, str]:
        """Runs the image's health check once, and returns its exit code and output."""
        command = self.exec_prefix + self.health_command
        result = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
        return result.returncode, result.stdout + result.stderr

    def send(self, signal: Signals) -> None:
        run_program("sh", "-c", self.kill_command.format(signal.name.removeprefix("SIG")))

    def send_to_command(self, signal: Signals) -> None:
        """Signals the child of process 1, which cannot forward SIGSTOP or SIGKILL."""
        (command,) = (process for process in list_processes(self.exec_prefix) if process.parent == 1)
        self.exec("sh", "-c", f"kill -s {signal.name.removeprefix('SIG')} {command.pid}")

    def stop(self, signal: Signals) -> int:
        if self.process.poll() is None:
            self.send(signal)
        return self.process.wait(DEADLINE)


@dataclass(frozen=True)
class Build:
    """A build of the Dockerfile's last stage."""

    image: str
    # This folder replaces the stage that compiles the programs. It contains `staged`.
    compiled: Path
    checkout: Path = CHECKOUT
    arguments: tuple[str, ...] = ()

    def options(self) -> list[str]:
        arguments = [f"--build-arg={argument}" for argument in self.arguments]
        return [f"--tag={self.image}", "--network=host", *arguments]


def base_image() -> tuple[str, str]:
    """Returns the image that the last stage starts from, and its Debian release."""
    ((image, suite),) = re.findall(r"^FROM (debian:(\w+)-slim)$", DOCKERFILE.read_text(), re.MULTILINE)
    return image, suite


class Docker(ExitStack):
    """Removes its named volumes on exit."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder

    def build(self, build: Build) -> None:
        script = CHECKOUT / "deploy/docker/build-staged"
        code = subprocess.call([script, build.checkout, build.compiled, *build.options()])
        expect(f"the exit code of the build of {build.image}", code, 0)

    @contextmanager
    def run(self, name: str, spec: Spec) -> Iterator[Container]:
        config = json.loads(run_program("docker", "image", "inspect", spec.image))[0]["Config"]
        options = ["--read-only", "--tmpfs=/tmp:exec", "--cap-drop=ALL", f"--network={spec.network}"]
        options += [f"--user={spec.user or config['User']}", f"--hostname={secrets.token_hex(6)}"]
        options += [f"--env={key}={value}" for key, value in spec.env.items()]
        options += [f"--volume={source}:{target}:ro" for target, source in spec.mounts.items()]
        options += [f"--publish={address}:{port}" for address, port in spec.published.items()]
        if spec.replaces_entry_point:
            options.append("--entrypoint=")
        if spec.volume:
            options.append(f"--volume={spec.volume}:{VOLUME}")
            if not spec.volume.startswith("/"):
                self.callback(run_program, "docker", "volume", "rm", "--force", spec.volume)
        created = run_program("docker", "create", *options, spec.image, *spec.command).strip()
        log = self._folder / f"{name}.log"
        try:
            with log.open("wb") as file:
                process = subprocess.Popen(["docker", "start", "--attach", created], stdout=file, stderr=file)
            status = ["docker", "inspect", "--format={{.State.Status}}", created]
            eventually(f"{name} to start", lambda: run_program(*status).strip() != "created")
            kill = f"docker kill --signal {{}} {created}"
            yield Container(
                process, log, ["docker", "exec", created], kill, config["Healthcheck"]["Test"][1:]
            )
        finally:
            run_program("docker", "rm", "--force", "--volumes", created)


class Buildah(ExitStack):
    """Keeps images and layers in the cache, and volumes in `folder`. Needs root."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder
        store = CACHE / "images"
        self._buildah = [
            "buildah",
            f"--root={store}/root",
            f"--runroot={store}/run",
            "--storage-driver=overlay",
        ]

    def _call(self, *arguments: str) -> str:
        return run_program(*self._buildah, *arguments).strip()

    def _create_base(self) -> None:
        """Imitates the official image that the last stage starts from."""
        base, suite = base_image()
        if base in self._call("images", "--format={{.Name}}:{{.Tag}}"):
            return
        archive, container = base_archive(suite), self._call("from", "scratch")
        root = self._call("mount", container)
        run_program("tar", "-C", root, "--numeric-owner", "-xf", str(archive))
        Path(root, "etc/dpkg/dpkg.cfg.d/without-fsync").write_text("force-unsafe-io\n")
        self._call("config", f"--env={BASE_PATH}", container)
        self._call("commit", "--rm", "--format=docker", container, base)

    def build(self, build: Build) -> None:
        self._create_base()
        # The OCI format has no health check.
        options = ["--format=docker", "--layers", "--pull-never", "--isolation=chroot"]
        # The default limits of buildah can exceed this process's own.
        options += ["--ulimit=nofile=1024:1024", "--ulimit=nproc=4096:4096"]
        dockerfile = build.checkout / DOCKERFILE.relative_to(CHECKOUT)
        options += [f"--build-context=build={build.compiled}", f"--file={dockerfile}", *build.options()]
        subprocess.run([*self._buildah, "bud", *options, build.checkout], check=True)
        # This fails while a container still uses a replaced image.
        subprocess.run([*self._buildah, "rmi", "--prune"], capture_output=True, check=False)

    def _mount_options(self, root: str, host: str, spec: Spec) -> list[str]:
        volume, hosts = self._folder / (spec.volume or host), self._folder / f"{host}.hosts"
        if not volume.exists():
            run_program("cp", "--archive", root + VOLUME, str(volume))
        hosts.write_text(f"127.0.0.1 localhost {host}\n")
        options = ["--bind", root, "/", "--proc", "/proc", "--dev", "/dev", "--bind", str(volume), VOLUME]
        for target, source in (spec.mounts | {"/etc/hosts": hosts}).items():
            # bubblewrap would make a missing parent accessible only to root.
            Path(root + target).parent.mkdir(parents=True, exist_ok=True)
            options += ["--ro-bind", str(source), target]
        for target in "/tmp", "/dev/shm":
            options += ["--perms", "1777", "--tmpfs", target]
        return [*options, "--remount-ro", "/"]

    @staticmethod
    def _as_user(config: dict[str, Any], spec: Spec) -> list[str]:
        user, group = (spec.user or config["User"]).split(":")
        home = VOLUME if config["User"].startswith(f"{user}:") else "/"
        variables = [f"HOME={home}", *config["Env"], *(f"{key}={value}" for key, value in spec.env.items())]
        identity = ["setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups", "--bounding-set=-all"]
        return [*identity, "--inh-caps=-all", "env", "-i", f"--chdir={config['WorkingDir']}", *variables]

    @contextmanager
    def run(self, name: str, spec: Spec) -> Iterator[Container]:
        with ExitStack() as cleanup:
            host = self._call("from", "--pull-never", f"--name={secrets.token_hex(6)}", spec.image)
            cleanup.callback(self._call, "rm", host)
            config = json.loads(self._call("inspect", host))["Docker"]["config"]
            as_user, log = self._as_user(config, spec), self._folder / f"{name}.log"
            reader, writer = os.pipe()
            command = ["bwrap", "--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname", host]
            command += ["--unshare-net"] if spec.network == "none" else []
            command += ["--info-fd", str(writer), *self._mount_options(self._call("mount", host), host, spec)]
            entry_point = [] if spec.replaces_entry_point else config["Entrypoint"] or []
            command += [*as_user, *entry_point, *(spec.command or config["Cmd"])]
            with log.open("wb") as file:
                process = subprocess.Popen(command, stdout=file, stderr=file, pass_fds=[writer])
            os.close(writer)
            with open(reader) as info:
                pid = json.load(info)["child-pid"]
            enter = ["nsenter", f"--target={pid}", "--mount", "--pid", "--net", "--uts", "--root", *as_user]
            container = Container(
                process, log, enter, f"kill -s {{}} {pid}", config["Healthcheck"]["Test"][1:]
            )
            cleanup.callback(container.stop, SIGKILL)

            def has_started() -> bool:
                return run_program("cat", f"/proc/{pid}/comm").strip() not in ("bwrap", "setpriv", "env")

            eventually(f"{name} to start", lambda: process.poll() is not None or has_started())
            yield container


Engine = Docker | Buildah
