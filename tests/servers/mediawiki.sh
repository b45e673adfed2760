# shellcheck shell=bash
# MediaWiki, for tests/suites/applications. No server: nothing is started.

about="MediaWiki; fetched, not started"

# shellcheck source=tests/servers/debian/php.sh
source "$files/debian/php.sh"

packages=(mediawiki mediawiki-classes)
mediawiki_home=$(packages_folder mediawiki "${packages[@]}")

fetch() { fetch_php && build_once "$mediawiki_home" unpack_packages "${packages[@]}"; }

tool() { # MAINTENANCE_SCRIPT ARG...
    fetch
    run_php "$mediawiki_home/usr/share/mediawiki/maintenance/$1.php" "${@:2}"
}
