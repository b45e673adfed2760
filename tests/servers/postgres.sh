# shellcheck shell=bash
# PostgreSQL from Debian's packages, ready for logical decoding. User app owns the database app, may make further
# databases and replicate; postgres may do everything. Nothing is forced to disk: the data survives a kill of the server,
# not of the machine. synchronous_commit stays on, since logical decoding sees a commit late without it.
# TOWPATH_POSTGRES_VERSION selects a major version from conda-forge instead.

about="PostgreSQL, app/secret"
stop_signal=INT # ends open sessions; TERM would wait for them
discard_signal=QUIT # KILL would leave its shared memory behind

postgres_version=${TOWPATH_POSTGRES_VERSION:-}
postgres_home="$TOWPATH_CACHE/postgres-$postgres_version"
postgres_settings=()

# The folder of the programs: the server's own copy, or else Debian's newest version.
postgres_bin() {
    local newest
    if [[ -d $data/env ]]; then
        echo "$data/env/bin"
        return
    fi
    newest=$(find /usr/lib/postgresql -mindepth 3 -maxdepth 3 -path '*/bin/postgres' 2>/dev/null | sort -V | tail -n 1)
    [[ -n $newest ]] && dirname "$newest"
}

fetch() {
    if [[ -n $postgres_version ]]; then
        build_once "$postgres_home" conda_packages "postgresql=$postgres_version"
    elif ! postgres_bin >/dev/null; then
        # Debian would make and start a server of its own; this asks it not to.
        install_packages postgresql-common
        echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf
        install_packages postgresql
    fi
    need_command psql postgresql-client
}

# The programs contain their own path, and the user nobody cannot enter root's cache, so they are installed again here.
prepare_folder() {
    if [[ -n $postgres_version ]]; then conda_packages "$data" "postgresql=$postgres_version" || return; fi
    if is_root; then chown nobody "$data"; fi
}

prepare() {
    prepare_folder || return
    echo secret >"$data/password"
    (cd "$data" && "${unprivileged[@]}" "$(postgres_bin)/initdb" -D "$data/db" -U postgres --pwfile="$data/password" \
        --auth=scram-sha-256 --encoding=UTF8 --locale=C.UTF-8 --no-sync)
}

launch() {
    local setting
    # It does not run: the launcher knows. A killed one whose process id is not given back yet would look alive.
    rm -f "$data/db/postmaster.pid"
    command=("${unprivileged[@]}" "$(postgres_bin)/postgres" -D "$data/db")
    for setting in \
        listen_addresses=127.0.0.1 port="$(port main)" unix_socket_directories= \
        wal_level=logical max_replication_slots=100 max_wal_senders=100 max_connections=300 \
        fsync=off full_page_writes=off shared_buffers=32MB "${postgres_settings[@]}"; do
        # A test can change a setting of its private server with ALTER SYSTEM, which the command line would override.
        grep -qs "^${setting%%=*} " "$data/db/postgresql.auto.conf" || command+=(-c "$setting")
    done
}

sql() { # PSQL_ARG...
    PGPASSWORD=secret psql -X -h 127.0.0.1 -p "$(port main)" -v ON_ERROR_STOP=1 "$@"
}

ready() { "$(postgres_bin)/pg_isready" -h 127.0.0.1 -p "$(port main)"; }

populate() {
    sql -U postgres -c "CREATE ROLE app LOGIN CREATEDB REPLICATION PASSWORD 'secret'" -c 'CREATE DATABASE app OWNER app'
}

postgres_addresses() { # PREFIX
    database_addresses "$1"
    echo "$1_DATABASE=app"
}

addresses() { postgres_addresses POSTGRES; }

tool() { sql -U app "$@"; } # PSQL_ARG...
