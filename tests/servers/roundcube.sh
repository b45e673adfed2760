# shellcheck shell=bash
# Roundcube, a webmail client, for tests/suites/applications. No server: nothing is started.

about="Roundcube; fetched, not started"

# shellcheck source=tests/servers/debian/php.sh
source "$files/debian/php.sh"

roundcube_home=$(packages_folder roundcube roundcube-core)

fetch() { fetch_php && build_once "$roundcube_home" unpack_packages roundcube-core; }

tool() { # DATABASE_URL install|write|upgrade
    fetch
    ROUNDCUBE_CONFIG_DIR=$files/roundcube run_php "$files/roundcube/steps.php" "$roundcube_home/var/lib/roundcube/" "$@"
}
