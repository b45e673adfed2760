# shellcheck shell=bash
# MySQL from conda-forge, with GTIDs and otherwise the default binary log. Users: root and app may do everything, cdc may
# replicate. Commits are not forced to disk: they survive a kill of the server, but not of the machine.
# TOWPATH_MYSQL_OPTIONS holds further options, separated by spaces, which override the ones here.
# TOWPATH_MYSQL_VERSION selects another release series, from 5.7 on.

server_version=$(select_version MYSQL 9.6)
# Only MySQL 8.4 has this option: MySQL 9 removed the plugin.
if [[ ${TOWPATH_MYSQL_OPTIONS:-} == *--mysql-native-password* ]]; then server_version=8.4; fi
about="MySQL $server_version, root or app/secret"

mysql_home="$TOWPATH_CACHE/mysql-$server_version"
server_id=1
read -r -a further_options <<<"${TOWPATH_MYSQL_OPTIONS:-}"
mysql_options=(
    --no-defaults --innodb-buffer-pool-size=64M --innodb-log-buffer-size=4M
    --innodb-flush-method=nosync --innodb-flush-log-at-trx-commit=2 --innodb-doublewrite=OFF --innodb-use-native-aio=OFF
    --sync-binlog=0 --performance-schema=OFF --skip-name-resolve --character-set-server=utf8mb4
)
if [[ $server_version == 5.* ]]; then
    mysql_packages=("mysql=$server_version")
    mysql_options+=(--innodb-log-file-size=16M)
else
    mysql_packages=(mysql-{server,client}"=$server_version")
    mysql_options+=(--innodb-redo-log-capacity=16M --innodb-log-writer-threads=OFF --mysqlx=OFF)
    # The default of Oracle's builds, but not of this one.
    mysql_options+=(--collation-server=utf8mb4_0900_ai_ci)
    # MySQL 9.6 would log cascaded changes, which leaves the code for all older servers untested. tests/suites/versions has its default.
    mysql_options+=(--loose-innodb-native-foreign-keys=ON)
fi

fetch() { build_once "$mysql_home" install_mysql; }

# Initializing a data folder takes seconds, so it is done once and each server copies the result.
install_mysql() { # FOLDER
    conda_packages "$1" "${mysql_packages[@]}" && initialize "$1/env" "$1/db"
}

# Deleting auto.cnf gives each copy a UUID of its own.
initialize() { # INSTALLATION DATA_FOLDER OPTION...
    "$1/bin/mysqld" "${mysql_options[@]}" --basedir="$1" --datadir="$2" --tmpdir="${2%/*}" --initialize-insecure "${@:3}" &&
        rm "$2/auto.cnf"
}

prepare() {
    # The one option that a data folder fixes when it is initialized.
    if [[ ${further_options[*]} =~ --lower.case.table.names=[0-9] ]]; then
        initialize "$mysql_home/env" "$data/db" "${BASH_REMATCH[0]}" || return
    else
        cp -R "$mysql_home/db" "$data/db" || return
    fi
    # The initial root account accepts no TCP connections.
    cat >"$data/root.sql" <<END
SET sql_log_bin = 0;
CREATE USER IF NOT EXISTS 'root'@'127.0.0.1';
GRANT ALL ON *.* TO 'root'@'127.0.0.1' WITH GRANT OPTION;
END
    if is_root; then chown -R nobody "$data"; fi
}

# The user nobody cannot enter root's cache, so the server changes its user itself, after it is loaded.
launch() {
    # A killed server leaves this file, and the next one refuses to start if another process has reused the ID in it.
    rm -f "$data/db/socket.lock"
    command=(
        "$mysql_home/env/bin/mysqld" "${mysql_options[@]}" --basedir="$mysql_home/env" --datadir="$data/db"
        --socket=socket --pid-file="$data/pid" --port="$(port main)" --bind-address=127.0.0.1 --secure-file-priv=NULL
        --tmpdir="$data" --max-connections=300 --server-id="$server_id" --log-bin=binlog --relay-log=relay
        --gtid-mode=ON --enforce-gtid-consistency=ON "${further_options[@]}"
    )
    if [[ ! -e $dir/populated ]]; then command+=(--init-file="$data/root.sql"); fi
    if is_root; then command+=(--user=nobody); fi
}

sql() { # CLIENT_ARG...
    "$mysql_home/env/bin/mysql" --no-defaults --default-character-set=utf8mb4 -h 127.0.0.1 -P "$(port main)" -u root "$@"
}

ready() { sql -e 'select 1'; }

populate() {
    sql -e "
        CREATE USER 'app'@'%' IDENTIFIED BY 'secret';
        GRANT ALL ON *.* TO 'app'@'%' WITH GRANT OPTION;
        CREATE USER 'cdc'@'%' IDENTIFIED BY 'secret';
        GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT, LOCK TABLES ON *.* TO 'cdc'@'%'"
}

addresses() { database_addresses MYSQL; }

tool() { sql "$@"; } # CLIENT_ARG...
