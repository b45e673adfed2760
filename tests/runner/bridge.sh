#!/usr/bin/env bash
# Runs one function of the shell files that the runner shares with deploy/try, tests/check and tests/services.
# usage: tests/runner/bridge.sh FUNCTION [ARG...], in the repository's root
set -uo pipefail

files=tests/servers
for part in servers/launcher/{say,fetch} runner/{build,tools}; do
    # shellcheck source=/dev/null
    source "tests/$part.sh"
done

# Runs a function, and then saves the environment, which the function may have changed.
saving_environment() { "${@:2}" && env -0 >"$1"; } # FILE FUNCTION ARG...

print_options() { choose_build && echo "${options[*]}"; }

# Runs a function of build.sh with the options that `print_options` chose at the start of the run.
with_options() { read -r -a options <<<"$1" && "${@:2}"; } # OPTIONS FUNCTION ARG...

# Prints a PATH whose Python is new enough. The run's folders do not exist yet, and an installation needs one for its log.
path_with_python() {
    TOWPATH_SERVICES_DIR=$(mktemp -d) || return
    trap 'rm -rf "$TOWPATH_SERVICES_DIR"' EXIT
    TOWPATH_CACHE=${TOWPATH_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/towpath}
    mkdir -p "$TOWPATH_CACHE" && need_python && echo "$PATH"
}

"$@"
