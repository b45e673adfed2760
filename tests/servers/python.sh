# shellcheck shell=bash
# Ruff and mypy for tests/check, the gRPC libraries of the Python example, and the clients of tests/harness.
# No server: nothing is started.

about="Ruff, mypy and Python's client libraries; fetched, not started"

python_home=$(cache_folder python "$files/python/requirements.txt" <(python3 --version))

fetch() { build_once "$python_home" pip_packages -r "$files/python/requirements.txt"; }

# Runs a command that can use the packages and their programs.
tool() { # COMMAND...
    fetch
    PATH="$python_home/bin:$PATH" PYTHONDONTWRITEBYTECODE="" PYTHONPATH=$python_home exec "$@"
}
