# shellcheck shell=bash
# The primary of postgres-standby. Logical slots can fail over from PostgreSQL 17 on, so it comes from conda-forge.

# shellcheck source=tests/servers/postgres/failover.sh
source "$files/postgres/failover.sh"

about="PostgreSQL $postgres_version, app/secret, the primary of postgres-standby"
postgres_settings=(synchronized_standby_slots=standby)

addresses() { postgres_addresses POSTGRES_PRIMARY; }
