# shellcheck shell=bash
# PHP with the extensions that WordPress, MediaWiki and Roundcube need.

# shellcheck source=tests/servers/debian/packages.sh
source "$files/debian/packages.sh"

php_packages=(php8.2-{cli,common,mysql,mbstring,xml,intl} libargon2-1 libedit2 libicu72 libonig5 libsodium23 libxml2)
php_home=$(packages_folder php "${php_packages[@]}")

fetch_php() { build_once "$php_home" unpack_packages "${php_packages[@]}"; }

run_php() { # ARG...
    LD_LIBRARY_PATH=$(libraries_in "$php_home") exec "$php_home/usr/bin/php8.2" -n \
        -d "extension_dir=$php_home/usr/lib/php/20220829" -d display_errors=stderr -d allow_url_fopen=0 \
        -dextension={mysqlnd,mysqli,pdo,pdo_mysql,mbstring,xml,dom,simplexml,xmlreader,xmlwriter} \
        -dextension={intl,ctype,iconv,fileinfo,tokenizer} "$@"
}
