# shellcheck shell=bash
# Installs the build tools for tests/run and tests/check. Needs build.sh, and the launcher's say.sh and fetch.sh.

# Installs what the build needs, and the programs that tests call. Each server installs its own.
install_tools() {
    local tool missing=()
    for tool in cmake curl g++ git jq make openssl perl pkg-config; do
        command -v "$tool" >/dev/null || missing+=("$tool")
    done
    command -v pgrep >/dev/null || missing+=(procps)
    if ((${#missing[@]} > 0)); then (install_packages ca-certificates "${missing[@]}") || return; fi
    need_python || return

    if [[ ${TOWPATH_SYSTEM_LIBRARIES:-1} != 0 ]] && ! pkg-config --exists openssl libzstd; then
        (install_packages libssl-dev libzstd-dev) || say "building OpenSSL and zstd from source"
    fi
    if is_root && ! has_kerberos; then (install_packages libsasl2-dev libsasl2-modules-gssapi-mit); fi

    # deploy/try may have just installed Rust.
    PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
    choose_build
    cargo --version || { say "error: install Rust with rustup, or run deploy/try" && return 1; }
}
