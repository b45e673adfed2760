# shellcheck shell=bash
# Azurite, for the API of Azure Blob Storage. The account `towpath` has the container `private`, and its key is
# `towpath-secret` in Base64.

about="Azurite"

readonly azurite_version=3.35.0
azurite_home="$TOWPATH_CACHE/azurite-$azurite_version"

fetch() {
    need_node
    need_command curl curl ca-certificates
    build_once "$azurite_home" azurite_program
}

azurite_program() { # FOLDER
    npm install --prefix "$1" --ignore-scripts --no-audit --no-fund "azurite@$azurite_version"
}

launch() {
    command=(env AZURITE_ACCOUNTS=towpath:dG93cGF0aC1zZWNyZXQ= node "$azurite_home/node_modules/.bin/azurite-blob"
        --blobHost 127.0.0.1 --blobPort "$(port main)" --location "$data" --disableTelemetry --skipApiVersionCheck --silent)
}

ready() { curl -s "http://127.0.0.1:$(port main)/"; }

populate() { "$files/../services" objects-tool prepare azure "http://127.0.0.1:$(port main)/towpath"; }

addresses() { echo "AZURITE_URL=http://127.0.0.1:$(port main)/towpath"; }
