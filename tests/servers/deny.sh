# shellcheck shell=bash
# cargo-deny, for tests/check. No server: nothing is started.

about="cargo-deny; fetched, not started"

readonly deny_version=0.19.0
deny_home="$TOWPATH_CACHE/cargo-deny-$deny_version"

fetch() { build_once "$deny_home" cargo_plugin cargo-deny "$deny_version"; }

tool() { # CARGO_DENY_ARG...
    fetch
    exec "$deny_home/env/bin/cargo-deny" "$@"
}
