# shellcheck shell=bash
# cargo-nextest, for tests/run. No server: nothing is started.

about="cargo-nextest; fetched, not started"

readonly nextest_version=0.9.132
nextest_home="$TOWPATH_CACHE/cargo-nextest-$nextest_version"

fetch() { build_once "$nextest_home" cargo_plugin cargo-nextest "$nextest_version"; }

tool() { # NEXTEST_ARG...
    fetch
    exec "$nextest_home/env/bin/cargo-nextest" nextest "$@"
}
