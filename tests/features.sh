# shellcheck shell=bash
# Sets `features` to the options that every workspace build of the tests and checks passes to cargo. They must all use
# the same ones, or librdkafka and everything above it is built again.

# Kerberos needs Cyrus SASL to build, and its GSSAPI plugin and Debian's KDC to be tested.
has_kerberos() {
    [[ -f /etc/debian_version ]] && pkg-config --exists libsasl2 2>/dev/null &&
        compgen -G '/usr/lib/*/sasl2/libgssapiv2.so*' >/dev/null
}

choose_features() {
    features=()
    if has_kerberos; then features=(--features kerberos); fi
}

choose_features
