"""Checks that the image depends neither on BuildKit nor on the permissions and line ends of the checkout."""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.harness.checks import DEADLINE, expect, run_program

from .engines import CHECKOUT, DOCKERFILE, Engine, Spec, base_image
from .roles import await_health

TOOLCHAIN = "towpath-test-toolchain"
COMPILED = "towpath-test-compiled"
STUBBED_TOOLS = "apt-get cargo java javac jq mvn rustc strip unzip"
COMMIT = "0123456789abcdef0123456789abcdef01234567"
# The exit code of Strimzi's start script without the operator's files.
STRIMZI_USAGE_ERROR = 64


def write_awkward_checkout(folder: Path) -> None:
    """Copies the checkout with CRLF line ends, the permissions of umask 027, and no executable file."""
    listing = run_program("git", "-C", str(CHECKOUT), "ls-files", "-z", "-co", "--exclude-standard")
    for name in listing.split("\0"):
        if not (CHECKOUT / name).is_file():
            continue
        content = (CHECKOUT / name).read_bytes()
        is_text = b"\0" not in content and b"\r" not in content

        copy = folder / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content.replace(b"\n", b"\r\n") if is_text else content)

    for ignored in ".git", "target":
        (folder / ignored).mkdir()
    for path in folder.rglob("*"):
        path.chmod(0o750 if path.is_dir() else 0o640)


def check_git_keeps_line_ends() -> None:
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(CHECKOUT / ".gitattributes", folder)
        shutil.copytree(CHECKOUT / "deploy/docker", f"{folder}/scripts")

        git = ["git", "-C", folder, "-c", "core.autocrlf=true"]
        run_program(*git, "init")
        run_program(*git, "add", ".")
        run_program(*git, "checkout-index", "--all", "--prefix=clone/")

        converted = [
            file.name for file in Path(folder, "clone/scripts").iterdir() if b"\r" in file.read_bytes()
        ]
        expect("the files with CRLF under `core.autocrlf=true`", converted, [])
    print("ok: a clone with `core.autocrlf=true` has LF line ends", flush=True)


def check_scripts_start(engine: Engine, image: str) -> None:
    with engine.run("awkward-checkout", Spec(image)) as container:
        await_health(container, 0, "listening")

    with engine.run("strimzi", Spec(image, ("/opt/kafka/kafka_connect_run.sh",), user="1001:0")) as container:
        expect("the exit code of Strimzi's script", container.process.wait(DEADLINE), STRIMZI_USAGE_ERROR)
    print("ok: the scripts start in an image from a checkout with CRLF and umask 027", flush=True)


def build_without_buildkit(dockerfile: str, context: Path, *options: str) -> None:
    command = ["docker", "build", "--file=-", "--network=none", *options, str(context)]
    variables = os.environ | {"DOCKER_BUILDKIT": "0"}
    result = subprocess.run(command, input=dockerfile.encode(), env=variables, check=False)
    expect(f"the exit code of `{' '.join(command)}`", result.returncode, 0)


def check_compiling_stage(checkout: Path) -> None:
    """Runs the stage's instructions and scripts with the classic builder. Its tools are stubs."""
    toolchain = f"""
        FROM {base_image()[0]}
        COPY toolchain-stub /
        RUN for tool in {STUBBED_TOOLS}; do ln -s /toolchain-stub /usr/local/sbin/$tool; done"""
    build_without_buildkit(toolchain, Path(__file__).parent, f"--tag={TOOLCHAIN}")

    original = (checkout / DOCKERFILE.relative_to(CHECKOUT)).read_bytes().decode()
    dockerfile = re.sub(r"(?m)^FROM rust:\S+", f"FROM {TOOLCHAIN}", original)
    options = ["--target=build", f"--tag={COMPILED}", f"--build-arg=TOWPATH_COMMIT={COMMIT}"]
    build_without_buildkit(dockerfile, checkout, *options)

    run = ["docker", "run", "--rm", "--network=none", COMPILED]
    expect("the commit that cargo was given", run_program(*run, "/staged/bin/towpath").strip(), COMMIT)
    context = set(run_program(*run, "ls", "-A", "/src").split())
    expect("whether the context has `.git`", ".git" in context, False)
    print(
        "ok: the compiling stage runs without BuildKit in that checkout, with stubs for its tools", flush=True
    )
