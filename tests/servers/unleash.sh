# shellcheck shell=bash
# The database migrations of Unleash, a feature flag service, for tests/suites/applications. No server: nothing is started.

about="Unleash's migrations; fetched, not started"

unleash_version=6.10.1
unleash_home=$(cache_folder "unleash-$unleash_version" "$files/unleash/package.json")

fetch() {
    need_node
    build_once "$unleash_home" unleash_migrations
}

# The server's other dependencies are not needed.
unleash_migrations() { # FOLDER
    cp "$files/unleash/package.json" "$1" &&
        npm install --prefix "$1" --ignore-scripts --no-audit --no-fund &&
        npm pack --silent --pack-destination "$1" "unleash-server@$unleash_version" &&
        tar -xf "$1"/*.tgz -C "$1" --strip-components=2 package/dist/migrations &&
        rm "$1"/*.tgz
}

tool() { # DATABASE_URL DB_MIGRATE_ARG...
    fetch
    cd "$unleash_home" && DATABASE_URL=$1 exec node_modules/.bin/db-migrate "${@:2}"
}
