# shellcheck shell=bash
# What postgres-primary and postgres-standby share.

# shellcheck source=tests/servers/postgres.sh
TOWPATH_POSTGRES_VERSION=${TOWPATH_POSTGRES_VERSION:-18} source "$files/postgres.sh"

fetch() {
    ((${postgres_version%%.*} >= 17)) || die "failover slots need PostgreSQL 17 or later, not $postgres_version"
    build_once "$postgres_home" conda_packages "postgresql=$postgres_version"
    need_command psql postgresql-client
}
