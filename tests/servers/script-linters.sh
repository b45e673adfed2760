# shellcheck shell=bash
# ShellCheck and actionlint, for tests/check. Their versions are pinned, because newer ones add warnings.

about="ShellCheck and actionlint; fetched, not started"

fetch() { conda_tool shellcheck 0.9.0 && conda_tool actionlint 1.7; }

tool() { # COMMAND...
    fetch
    exec "$@"
}
