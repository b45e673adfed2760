# shellcheck shell=bash
# ESLint and the TypeScript compiler, for tests/check. No server: nothing is started.

about="ESLint and tsc; fetched, not started"

javascript_home=$(cache_folder javascript "$files/javascript/package.json")

fetch() {
    need_node
    build_once "$javascript_home" javascript_tools
}

javascript_tools() { # FOLDER
    cp "$files/javascript/package.json" "$1"
    npm install --prefix "$1" --ignore-scripts --no-audit --no-fund
}

# Runs ESLint on the files, and tsc on those outside a `tests` folder. Paths are relative to the repository's root.
# The tools work on a copy, because tsc also checks imported files, and only a comment in a file can exempt it.
tool() { # FILE...
    fetch
    local copy file status=0
    copy=$(mktemp -d)
    cd "$files/../.." || return
    while read -r file; do
        mkdir -p "$copy/${file%/*}"
        if [[ -f $file ]]; then sed '1i // @ts-nocheck' "$file" >"$copy/$file"; fi
    done < <(grep '[.]js$' tests/lint/exempt.txt)
    cp --parents "$@" "$copy"
    cp "$files"/javascript/* "$copy"
    ln -s "$javascript_home/node_modules" "$copy"
    # The server generates this module.
    echo 'export const SECRET = /./;' >"$copy/control-plane/server/ui/secrets.js"
    cd "$copy" || return
    node_modules/.bin/eslint --max-warnings 0 "$@" | sed "s|^$copy/||" || status=1
    node_modules/.bin/tsc --pretty false || status=1
    rm -rf "$copy"
    return "$status"
}
