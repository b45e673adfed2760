# shellcheck shell=bash
# A replica of mysql with a binary log of its own. It is writable, so `STOP REPLICA` is enough to promote it.

# shellcheck source=tests/servers/mysql.sh
source "$files/mysql.sh"

about="MySQL, a replica of mysql"
needs=(mysql)
server_id=2

populate() {
    local primary executed
    primary=$(load mysql && port main)
    executed=$(load mysql && sql -N -e 'SELECT @@gtid_executed')
    sql -e "
        CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = $primary, SOURCE_USER = 'root',
            SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, GET_SOURCE_PUBLIC_KEY = 1;
        START REPLICA" || return
    [[ $(sql -N -e "SELECT WAIT_FOR_EXECUTED_GTID_SET('$executed', $start_deadline_s)") == 0 ]]
}

addresses() { database_addresses MYSQL_REPLICA; }
