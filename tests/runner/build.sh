# shellcheck shell=bash
# The build settings of deploy/try, tests/run and tests/check. All their builds must use the same ones, or librdkafka
# and everything above it is built again.

# Kerberos needs Cyrus SASL to build, and its GSSAPI plugin and Debian's KDC to be tested.
has_kerberos() {
    [[ -f /etc/debian_version ]] && pkg-config --exists libsasl2 2>/dev/null &&
        compgen -G '/usr/lib/*/sasl2/libgssapiv2.so*' >/dev/null
}

# Sets `options`, for every cargo command.
choose_build() {
    options=(--locked)
    if has_kerberos; then options+=(--features kerberos); fi
    # The workspace's kcctl has no build script that could ask Git. Only the programs' `main` files read this.
    if [[ -e .git ]]; then export TOWPATH_COMMIT=${TOWPATH_COMMIT-$(git rev-parse HEAD 2>/dev/null)}; fi
    # Incremental builds and debug information slow the first build, and use disk space. Panics still name their line.
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-false}
    # shellcheck source=deploy/system-libraries.sh
    source deploy/system-libraries.sh
}

compile() ( # CARGO_COMMAND OPTION...
    # shellcheck source=deploy/huge-pages.sh
    source deploy/huge-pages.sh
    cargo "$1" "${options[@]}" "${@:2}"
)

# Builds select the whole workspace: for a single package, cargo would build the dependencies again with other features.
program_targets=(--workspace --bins --exclude=towpath-{benchmarks,cluster,oracle,simulation})

build_programs() { compile build "${program_targets[@]}"; }

# `--all-targets` would omit the suites with `test = false`. `--benches` covers the unit tests.
all_targets=(--workspace --lib --bins --examples --benches --test '*')

build_all() { compile build "${all_targets[@]}"; }
