# shellcheck shell=bash
# buf, for tests/check. No server: nothing is started.

about="buf; fetched, not started"

readonly buf_version=1.75.0
buf_home="$TOWPATH_CACHE/buf-$buf_version"

fetch() {
    need_node
    build_once "$buf_home" buf_program
}

buf_program() { # FOLDER
    npm install --prefix "$1" --ignore-scripts --no-audit --no-fund "@bufbuild/buf@$buf_version"
}

tool() { # BUF_ARG...
    fetch
    exec "$buf_home/node_modules/.bin/buf" "$@"
}
