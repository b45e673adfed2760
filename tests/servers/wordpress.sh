# shellcheck shell=bash
# WordPress, for tests/suites/applications. No server: nothing is started.

about="WordPress; fetched, not started"

# shellcheck source=tests/servers/debian/php.sh
source "$files/debian/php.sh"

packages=(wordpress wordpress-theme-twentytwentythree libphp-phpmailer php-getid3)
wordpress_home=$(packages_folder wordpress "${packages[@]}")

fetch() { fetch_php && build_once "$wordpress_home" unpack_packages "${packages[@]}"; }

tool() { # DATABASE_URL install|write|publish|rename|withdraw|upgrade
    fetch
    run_php "$files/wordpress/steps.php" "$wordpress_home/usr/share/wordpress/" "$@"
}
