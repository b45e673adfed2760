# shellcheck shell=bash
# Makes cargo link the system's OpenSSL if version 3 is installed, which saves building it from source.
# Set OPENSSL_NO_VENDOR=0 to build it anyway.
if pkg-config --atleast-version=3 openssl 2>/dev/null; then
    export OPENSSL_NO_VENDOR=${OPENSSL_NO_VENDOR:-1}
fi
