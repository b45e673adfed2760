# shellcheck shell=bash
# sysbench and pt-online-schema-change, for tests/suites/applications. No server: nothing is started.

about="sysbench and Percona Toolkit; fetched, not started"

# shellcheck source=tests/servers/debian/packages.sh
source "$files/debian/packages.sh"

packages=(sysbench libluajit2-5.1-2 libaio1 libmariadb3 percona-toolkit libdbi-perl libdbd-mysql-perl)
sysbench_home=$(packages_folder sysbench "${packages[@]}")

fetch() { build_once "$sysbench_home" unpack_packages "${packages[@]}"; }

tool() { # sysbench|pt-online-schema-change ARG...
    local libraries
    fetch
    libraries=$(libraries_in "$sysbench_home")
    LD_LIBRARY_PATH=$libraries MARIADB_PLUGIN_DIR=$libraries/libmariadb3/plugin PERL5LIB=$libraries/perl5/5.36 \
        LUA_PATH="$sysbench_home/usr/share/sysbench/?.lua" exec "$sysbench_home/usr/bin/$1" "${@:2}"
}
