# shellcheck shell=bash
# PgBouncer from Debian 12, in front of every database of postgres. It pools by transaction for the user app, and by
# session for the user postgres. It ends a transaction that is idle for 6 seconds.

about="PgBouncer, app/secret"
needs=(postgres)

# shellcheck source=tests/servers/debian/packages.sh
source "$files/debian/packages.sh"

pgbouncer_home="$(public_cache)/pgbouncer-bookworm"

fetch() { build_once "$pgbouncer_home" install_pgbouncer; }

install_pgbouncer() { # FOLDER
    unpack_from_suite "$1" bookworm pgbouncer && use_unpacked_libraries "$1" usr/sbin/pgbouncer
}

launch() {
    printf '"%s" "secret"\n' app postgres >"$data/users.txt"
    cat >"$data/pgbouncer.ini" <<END
[databases]
* = host=127.0.0.1 port=$(load postgres && port main)
[users]
postgres = pool_mode=session
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $(port main)
unix_socket_dir =
auth_type = scram-sha-256
auth_file = $data/users.txt
pool_mode = transaction
idle_transaction_timeout = 6
server_idle_timeout = 30
END
    if is_root; then chown -R nobody "$data"; fi
    command=("${unprivileged[@]}" "$pgbouncer_home/usr/sbin/pgbouncer" "$data/pgbouncer.ini")
}

ready() { : <"/dev/tcp/127.0.0.1/$(port main)"; }

addresses() { database_addresses PGBOUNCER; }
