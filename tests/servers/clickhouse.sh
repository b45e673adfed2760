# shellcheck shell=bash
# ClickHouse's engine and HTTP server, from chDB, the makers' embedded build. It has no TLS, no replication and no
# CREATE USER: the users are in clickhouse/users.xml.

about="ClickHouse, app/secret"
server_version=$(select_version CLICKHOUSE 26.7.3-stable.1)

clickhouse_home="$TOWPATH_CACHE/chdb-$server_version"

fetch() {
    need_command curl curl ca-certificates
    build_once "$clickhouse_home" clickhouse_library
}

clickhouse_library() { # FOLDER
    need_node &&
        npm pack --pack-destination "$1" "@chdb/lib-linux-$(node --print process.arch)-gnu@$server_version" &&
        tar -xzf "$1"/*.tgz -C "$1" --strip-components=1 package/libchdb.so &&
        rm "$1"/*.tgz
}

launch() {
    cat >"$data/config.xml" <<END
<clickhouse>
    <users_config>$files/clickhouse/users.xml</users_config>
</clickhouse>
END
    command=(python3 "$files/clickhouse/server.py" "$clickhouse_home/libchdb.so" --config-file="$data/config.xml"
        --path="$data/db" --listen_host=127.0.0.1 --http_port="$(port main)")
}

tool() { curl -sS --fail-with-body -u app:secret "http://127.0.0.1:$(port main)/" --data-binary "$@"; } # SQL CURL_ARG...

ready() { tool 'SELECT 1'; }

addresses() {
    database_addresses CLICKHOUSE
    echo "CLICKHOUSE_URL=http://127.0.0.1:$(port main)"
}
