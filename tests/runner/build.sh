# shellcheck shell=bash
# The build settings of tests/run and tests/check. All their builds must use the same ones, or librdkafka and
# everything above it is built again.

# Kerberos needs Cyrus SASL to build, and its GSSAPI plugin and Debian's KDC to be tested.
has_kerberos() {
    [[ -f /etc/debian_version ]] && pkg-config --exists libsasl2 2>/dev/null &&
        compgen -G '/usr/lib/*/sasl2/libgssapiv2.so*' >/dev/null
}

# Sets `options`, for every cargo command.
choose_build() {
    options=(--locked)
    if has_kerberos; then options+=(--features kerberos); fi
    export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/runner/rustc
    # Off by default, as in a plain `cargo test`: each switch between the two would rebuild OpenSSL.
    # shellcheck source=deploy/system-libraries.sh
    TOWPATH_SYSTEM_LIBRARIES=${TOWPATH_SYSTEM_LIBRARIES:-0} source deploy/system-libraries.sh
}

# Always the whole workspace: for a single package, cargo would build the dependencies again with other features.
# `--all-targets` would omit the suites with `test = false`. `--benches` covers the unit tests.
build_all() ( # OPTION...
    # shellcheck source=deploy/huge-pages.sh
    source deploy/huge-pages.sh
    cargo build --workspace "${options[@]}" --lib --bins --examples --benches --test '*' "$@"
)
