"""Installs and upgrades."""

import os
import signal
import subprocess
from contextlib import suppress

from tests.harness.checks import CheckError, expect

from ..cluster.api import COMMAND_TIMEOUT
from ..images import IMAGE, NEXT_IMAGE, PREVIOUS_IMAGE
from ..release import CHART, NAME, Release
from ..scenario import Scenario
from .security import expect_login_required

GENERATED_SECRETS = [f"{NAME}-{suffix}" for suffix in ("ca", "admin", "node-tls", "worker-tls")]


def follow_notes(scenario: Scenario, notes: str) -> str:
    """Runs the indented lines in one shell, as a user who pastes them does. Returns their output."""
    script = "\n".join(line for line in notes.splitlines() if line.startswith("  "))
    home = scenario.folder / "home"
    home.mkdir()

    output = home / "output"
    with output.open("w") as file:
        shell = subprocess.Popen(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            cwd=home,
            env=os.environ | {"HOME": str(home)},
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
    with suppress(subprocess.TimeoutExpired):
        shell.wait(COMMAND_TIMEOUT)
    # The notes leave `kubectl port-forward` running.
    with suppress(ProcessLookupError):
        os.killpg(shell.pid, signal.SIGKILL)

    if shell.wait():
        raise CheckError(f"the commands in the notes failed:\n{script}\n{output.read_text()}")
    return output.read_text()


def expect_blocked_client(release: Release) -> None:
    """The network policy keeps a worker from the nodes' REST port, but not from their gRPC port."""
    worker = release.workers()[0]
    connect = "timeout 2 bash -c '</dev/tcp/{}/{}' && echo open || echo blocked"
    for port, expected in (7083, "open"), (8083, "blocked"):
        script = connect.format(release.nodes()[0].address, port)
        state = release.kubectl("exec", worker.name, "--", "sh", "-c", script).strip()
        expect(f"a node's port {port}, seen from a worker", state, expected)


def first_install(scenario: Scenario) -> None:
    """installs with the default values, and connects kcctl with the commands in the notes"""
    release = scenario.release
    _, notes = release.helm("install").split("NOTES:")
    output = follow_notes(scenario, notes)
    expect(f"whether the notes' commands list the workers, in `{output}`", "STATE" in output, True)

    scenario.start_streams("install with the default values, and follow the notes")
    expect_login_required(release)
    expect_blocked_client(release)
    scenario.has_default_release = True


def other_image(release: Release) -> str:
    return NEXT_IMAGE if release.values["image"] == IMAGE else IMAGE


def new_image(scenario: Scenario) -> None:
    """upgrades to another image, which replaces every pod"""
    release = scenario.release
    image = other_image(release)
    scenario.upgrade("upgrade to another image", {"image": image})
    expect("the pods' images", {pod.image for pod in release.pods()}, {image})


def template(scenario: Scenario) -> None:
    """applies the output of `helm template` twice, which must keep the certificates"""
    release = scenario.release
    release.kubectl("apply", "--filename=-", stdin=release.helm("template"))
    scenario.start_streams("helm template | kubectl apply")
    expect_login_required(release)

    secrets = {name: release.secret(name) for name in GENERATED_SECRETS}
    pods = release.pods()
    release.kubectl("apply", "--filename=-", stdin=release.helm("template"))
    scenario.check_planned("helm template | kubectl apply, again")

    changed = [name for name, data in secrets.items() if release.secret(name) != data]
    expect("the Secrets that have changed", changed, [])
    expect("the pods", release.pods(), pods)


def expect_refusal(release: Release) -> None:
    """The default values would turn on TLS at once, which cannot be rolled out."""
    try:
        release.helm("upgrade", {"image": IMAGE})
    except CheckError as error:
        expect(f"whether `{error}` names the steps", "security.migrationStep" in str(error), True)
    else:
        raise CheckError("an upgrade from plain text to the default values was accepted")


def previous_release(scenario: Scenario) -> None:
    """upgrades from the previous release's chart and image, and then moves to TLS"""
    release = scenario.release
    release.chart = scenario.options.previous_checkout / CHART
    scenario.install("install the previous release", {"image": PREVIOUS_IMAGE})

    release.chart = scenario.options.chart
    expect_refusal(release)
    scenario.upgrade("upgrade from the previous release", {"image": IMAGE, "security": {"enabled": False}})

    for step in 1, 2, 3:
        release.change({"security": {"enabled": True, "migrationStep": step}})
        scenario.check_planned(f"move to TLS, step {step}")
    expect_login_required(release)
