"""Starts Kubernetes' control plane, the container runtime and the node's agents. The sandbox ends them."""

import hashlib
import json
import os
import platform
import resource
import secrets
import shutil
import subprocess
import sys
import tarfile
from dataclasses import dataclass
from pathlib import Path

from tests.harness.checks import eventually

from .api import AUTHORITY, HOME, KUBECONFIG, SERVER, TOKEN, Object, apply, run
from .sandbox import ADDRESS, BRIDGE, POD_NETWORK, SERVICE_NETWORK, find_program

# Each claim takes a new volume, and none is reused.
VOLUMES = 100
PAUSE_IMAGE = "pause:local"


@dataclass(frozen=True)
class Delays:
    """In seconds: how long DNS answers are cached, and how often the kubelet refreshes a pod's volumes."""

    dns_ttl: int
    sync_period: int


SHORT_DELAYS = Delays(dns_ttl=5, sync_period=5)
# Those of kubeadm.
USUAL_DELAYS = Delays(dns_ttl=30, sync_period=60)


def write(name: str, content: str | Object | list[Object]) -> Path:
    path = HOME / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def containerd_client(*arguments: Path | str) -> str:
    return run("ctr", "--namespace=k8s.io", *arguments)


def write_pause_image() -> Path:
    """Returns an archive in the format of `docker save`."""
    folder = HOME / "pause"
    folder.mkdir()
    with tarfile.open(folder / "layer.tar", "w", dereference=True) as layer:
        layer.add(find_program("catatonit"), "pause")

    digest = hashlib.sha256((folder / "layer.tar").read_bytes()).hexdigest()
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"Entrypoint": ["/pause", "-P"], "User": "65535"},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    write("pause/config.json", config)
    write(
        "pause/manifest.json", [{"Config": "config.json", "RepoTags": [PAUSE_IMAGE], "Layers": ["layer.tar"]}]
    )
    return Path(shutil.make_archive(str(folder), "tar", folder))


def write_credentials() -> None:
    """The administrator's token serves every component."""
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    run(
        *request,
        *("-subj", "/CN=ca", "-keyout", HOME / "ca.key", "-out", AUTHORITY),
        *("-addext", "keyUsage=keyCertSign"),
    )
    run(
        *request,
        *("-subj", "/CN=kubernetes", "-keyout", HOME / "api.key", "-out", HOME / "api.pem"),
        *("-CA", AUTHORITY, "-CAkey", HOME / "ca.key", "-addext", "basicConstraints=CA:FALSE"),
        *("-addext", f"subjectAltName=IP:{ADDRESS},IP:10.96.0.1,DNS:kubernetes.default.svc"),
    )

    token = secrets.token_hex(16)
    TOKEN.write_text(token)
    write("tokens.csv", f"{token},admin,1,system:masters\n")

    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [
            {"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(AUTHORITY)}}
        ],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "admin", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "admin",
    }
    write(KUBECONFIG.name, kubeconfig).chmod(0o600)

    os.environ["KUBECONFIG"] = str(KUBECONFIG)
    for name in "KUBECACHEDIR", "HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME":
        os.environ[name] = str(HOME / "clients")


def volume_folder(name: str) -> Path:
    return HOME / "volumes" / name


def volume(name: str) -> Object:
    """Like a new disk, it belongs to root until the kubelet applies a pod's `fsGroup`."""
    folder = volume_folder(name)
    (folder / "lost+found").mkdir(0o700, parents=True)

    on_any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce", "ReadWriteMany"],
        "local": {"path": str(folder)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_any_node]}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


class Node:
    def __init__(self, delays: Delays) -> None:
        self._delays = delays
        self._daemons: dict[str, subprocess.Popen[bytes]] = {}

    def start(self) -> None:
        """Returns when pods can run."""
        HOME.mkdir()
        write_credentials()

        self._start_runtime()
        self._start_control_plane()
        self._start_agents()
        self._start_dns()
        for name in "network_policies", "pod_logs":
            self._spawn(name, sys.executable, "-B", "-m", f"{__package__}.{name}")

        apply(*(volume(f"volume-{number}") for number in range(VOLUMES)))
        self._await("kubectl", "wait", "--for=condition=Ready", "node/node")

    def check_daemons(self) -> None:
        """Keeps a failure of the cluster from being taken for one of Towpath."""
        for name, daemon in self._daemons.items():
            if daemon.poll() is not None:
                raise RuntimeError(f"the cluster's {name} exited with {daemon.returncode}: see {name}.log")

    def _spawn(self, name: str, *command: Path | str) -> None:
        with Path(f"/var/log/{name}.log").open("wb") as log:
            self._daemons[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def _await(self, *command: str) -> None:
        def succeeds() -> bool:
            self.check_daemons()
            return bool(run(*command))

        eventually(f"`{' '.join(command)}` to succeed", succeeds)

    def _start_runtime(self) -> None:
        addresses = {
            "type": "host-local",
            "subnet": POD_NETWORK,
            "gateway": ADDRESS,
            "routes": [{"dst": "0.0.0.0/0"}],
        }
        bridge = {"type": "bridge", "bridge": BRIDGE, "hairpinMode": True, "ipam": addresses}
        network = write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})

        configuration = f"""
            version = 2
            # This plugin would create /opt/containerd.
            disabled_plugins = ["io.containerd.internal.v1.opt"]

            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{PAUSE_IMAGE}"
            # No pod gets more protection from the OOM killer than the test has.
            restrict_oom_score_adj = true
            disable_apparmor = true
            cni = {{ bin_dir = "{os.environ["CNI_PATH"]}", conf_dir = "{network.parent}" }}
        """
        self._spawn("containerd", "containerd", "--config", write("containerd.toml", configuration))

        self._await("ctr", "version")
        containerd_client("images", "import", write_pause_image())

    def _start_control_plane(self) -> None:
        self._spawn("etcd", "etcd", f"--data-dir={HOME}/etcd", "--log-level=warn", "--unsafe-no-fsync")
        self._spawn(
            "apiserver",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={ADDRESS}",
            f"--tls-cert-file={HOME}/api.pem",
            f"--tls-private-key-file={HOME}/api.key",
            f"--token-auth-file={HOME}/tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-cluster-ip-range={SERVICE_NETWORK}",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={HOME}/api.pem",
            f"--service-account-signing-key-file={HOME}/api.key",
            "--kubelet-preferred-address-types=InternalIP",
            # This etcd is too old for streamed lists.
            "--feature-gates=WatchList=false",
        )
        self._await("kubectl", "get", "--raw=/readyz")

        shared = [f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0"]
        self._spawn("scheduler", "kube-scheduler", *shared)
        self._spawn(
            "controllers",
            "kube-controller-manager",
            *shared,
            f"--root-ca-file={AUTHORITY}",
            f"--service-account-private-key-file={HOME}/api.key",
            f"--flex-volume-plugin-dir={HOME}/flex",
        )

    def _start_agents(self) -> None:
        configuration = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "cgroupDriver": "cgroupfs",
            "clusterDNS": [ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "syncFrequency": f"{self._delays.sync_period}s",
            "volumePluginDir": f"{HOME}/flex",
            "failSwapOn": False,
            # The kubelet changes no sysctl, and asks for no privilege that the test lacks.
            "protectKernelDefaults": True,
            "oomScoreAdj": 0,
            "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
            # The disk is shared with the machine, and a deleted image cannot be pulled again.
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {"memory.available": "100Mi"},
        }
        path = write("kubelet.json", configuration)
        self._spawn(
            "kubelet", "kubelet", f"--config={path}", f"--kubeconfig={KUBECONFIG}", f"--node-ip={ADDRESS}"
        )

        self._spawn(
            "proxy",
            "kube-proxy",
            f"--kubeconfig={KUBECONFIG}",
            f"--cluster-cidr={POD_NETWORK}",
            # The size of the connection table belongs to the machine.
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        )

    def _start_dns(self) -> None:
        configuration = f"""
            cluster.local {{
                bind {ADDRESS}
                kubernetes {{
                    kubeconfig {KUBECONFIG} admin
                    ttl {self._delays.dns_ttl}
                }}
                cache {self._delays.dns_ttl}
            }}
            . {{
                bind {ADDRESS}
                template ANY ANY {{
                    rcode NXDOMAIN
                }}
            }}
        """
        self._spawn("coredns", "coredns", "-conf", write("Corefile", configuration))
