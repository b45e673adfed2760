"""The namespaces and cgroups that keep the cluster from changing or reaching anything outside."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from socket import if_nameindex, sethostname

from tests.harness.checks import CheckError, eventually, run_program

# The node's address, at which pods reach its servers.
ADDRESS = "10.88.0.1"
POD_NETWORK = "10.88.0.0/16"
SERVICE_NETWORK = "10.96.0.0/16"
BRIDGE = "cni0"

CGROUPS = Path("/sys/fs/cgroup")
CONTROLLERS = {"cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids"}
# With the default of 1024, the whole cluster would weigh as much as one other process of the machine.
CPU_SHARES = 16384
# Enough for the chart's default requests with five nodes, on a machine of any size.
REPORTED_CPUS = 8
# The kubelet requires these values, and would set them for the whole machine.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}


def own_cgroups() -> dict[str, str]:
    """Returns this process's cgroups by hierarchy, such as `memory` or `cpu,cpuacct`."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {hierarchy: path for _, hierarchy, path in rows if CONTROLLERS & set(hierarchy.split(","))}


def remove_cgroup(cgroup: Path) -> bool:
    """Fails until the kernel has ended all processes in it."""
    with suppress(OSError):
        for folder, _, _ in cgroup.walk(top_down=False):
            folder.rmdir()
    return not cgroup.exists()


@contextmanager
def child_cgroup(hierarchy: str, path: str) -> Iterator[Path]:
    """Yields a child of the caller's cgroup, so that the caller's limits still apply."""
    cgroup = Path(f"{CGROUPS}/{hierarchy}{path}", f"towpath-kubernetes-{os.getpid()}")
    cgroup.mkdir()
    try:
        if "cpuset" in hierarchy.split(","):
            for name in "cpuset.cpus", "cpuset.mems":
                (cgroup / name).write_text((cgroup.parent / name).read_text())
        if "cpu" in hierarchy.split(","):
            (cgroup / "cpu.shares").write_text(str(CPU_SHARES))
        yield cgroup
    finally:
        eventually(f"the processes in {cgroup} to end", lambda: remove_cgroup(cgroup))


def run_in_sandbox(command: list[str]) -> int:
    """Runs a command, which must call `isolate` first. No process, mount or interface outlives it."""
    with ExitStack() as cleanup:
        cgroups = [cleanup.enter_context(child_cgroup(*each)) for each in own_cgroups().items()]

        # The shell joins them before `unshare` makes them the roots of the cgroup namespace.
        files = shlex.join(str(cgroup / "cgroup.procs") for cgroup in cgroups)
        join = ["sh", "-ec", f'for file in {files}; do echo $$ >"$file"; done; exec "$@"', "sh"]
        namespaces = ["--mount", "--net", "--uts", "--ipc", "--cgroup", "--pid"]
        unshare = ["unshare", *namespaces, "--fork", "--mount-proc", "--kill-child"]
        line = [*join, "setpriv", "--pdeathsig=KILL", *unshare, "catatonit", "--", *command]

        process = cleanup.enter_context(subprocess.Popen(line, stdin=subprocess.DEVNULL))
        cleanup.callback(process.kill)
        return process.wait()


def mount(*arguments: Path | str) -> None:
    run_program("mount", *map(str, arguments))


def replace_file(target: Path, text: str) -> None:
    """Shows other content at this path, only in the sandbox."""
    source = Path("/run/replaced", target.relative_to("/"))
    source.parent.mkdir(parents=True, exist_ok=True)
    source.write_text(text)
    mount("--bind", source, target)


def isolate_files(state: Path, logs: Path) -> None:
    mount("--types=tmpfs", "run", "/run")
    mount("--bind", state, "/var/lib")
    mount("--bind", logs, "/var/log")

    # The file may be a link into the machine's /run.
    resolver = Path("/etc/resolv.conf").resolve()
    if resolver.is_relative_to("/run"):
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.touch()
    replace_file(resolver, f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n")


def isolate_cgroups() -> None:
    """In the new cgroup namespace, a fresh mount shows only the cluster's subtree."""
    run_program("umount", "--recursive", str(CGROUPS))
    mount("--types=sysfs", "--read-only", "sysfs", "/sys")
    mount("--types=tmpfs", "cgroups", CGROUPS)

    for hierarchy in own_cgroups():
        (CGROUPS / hierarchy).mkdir()
        mount("--types=cgroup", f"--options={hierarchy}", "cgroup", CGROUPS / hierarchy)
        for controller in set(hierarchy.split(",")) - {hierarchy}:
            (CGROUPS / controller).symlink_to(hierarchy)


def report_more_cpus() -> None:
    """Without NUMA nodes, the kubelet takes the number of these folders as the node's capacity."""
    cpus = Path("/sys/devices/system/cpu")
    lists = {name: (cpus / name).read_text() for name in ("online", "possible", "present")}

    for folder in cpus, cpus.with_name("node"):
        if folder.exists():
            mount("--types=tmpfs", "devices", folder)
    for name, text in lists.items():
        (cpus / name).write_text(text)
    for number in range(REPORTED_CPUS):
        (cpus / f"cpu{number}").mkdir()


def isolate_sysctls() -> None:
    """Only the keys under `net` belong to a namespace, so only those stay writable."""
    mount("--bind", "/proc/sys/net", "/proc/sys/net")
    mount("--rbind", "/proc/sys", "/proc/sys")
    mount("--options=remount,bind,ro", "/proc/sys")

    for key, value in KUBELET_SYSCTLS.items():
        replace_file(Path("/proc/sys", key), f"{value}\n")


def create_network() -> None:
    """There is no default route, and no interface that leads out."""
    for command in (
        "link set lo up",
        # Otherwise, the bridge's address would change with its ports.
        f"link add {BRIDGE} address 02:00:00:00:00:01 type bridge",
        f"address add {ADDRESS}/16 dev {BRIDGE}",
        f"link set {BRIDGE} up",
        f"route add {SERVICE_NETWORK} dev {BRIDGE}",
    ):
        run_program("ip", *command.split())

    for key in "ipv4/ip_forward", "bridge/bridge-nf-call-iptables", f"ipv4/conf/{BRIDGE}/route_localnet":
        Path("/proc/sys/net", key).write_text("1")


def prepare_environment() -> None:
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("KUBE", "HELM_", "KCCTL_")):
            del os.environ[name]

    # The default variant of iptables needs nftables in the kernel.
    programs = Path("/run/bin")
    programs.mkdir()
    for family in "iptables", "ip6tables":
        for suffix in "", "-save", "-restore":
            (programs / f"{family}{suffix}").symlink_to(find_program("iptables-legacy"))
    os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"


def find_program(name: str) -> Path:
    path = shutil.which(name)
    if not path:
        raise CheckError(f"`{name}` is not on the PATH: start the test with `tests/run kubernetes`")
    return Path(path)


def isolate(state: Path, logs: Path) -> None:
    """Mounts `state` on /var/lib and `logs` on /var/log, and makes the new namespaces fit for a node."""
    if os.getppid() != 1 or [name for _, name in if_nameindex()] != ["lo"]:
        raise CheckError("this process is not in a new sandbox: start the test with `tests/run kubernetes`")

    sethostname("node")
    isolate_files(state, logs)
    isolate_cgroups()
    report_more_cpus()
    isolate_sysctls()
    # `unshare` has made every mount private, so this shares them only with the pods.
    mount("--make-rshared", "/")

    create_network()
    prepare_environment()
