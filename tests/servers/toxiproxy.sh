# shellcheck shell=bash
# Toxiproxy: connections that tests cut off, slow down and restore. Each test makes its proxies through the API and
# removes them.

about="Toxiproxy"

readonly toxiproxy_version=2.12.0
toxiproxy_home="$TOWPATH_CACHE/toxiproxy-$toxiproxy_version"

fetch() {
    need_go
    need_command curl curl ca-certificates
    build_once "$toxiproxy_home" toxiproxy_program
}

# Go's own caches are left as they are: other builds on this machine share them.
toxiproxy_program() { # FOLDER
    GOBIN=$1 CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false" \
        go install -ldflags '-s -w' "github.com/Shopify/toxiproxy/v2/cmd/server@v$toxiproxy_version"
}

launch() { command=("$toxiproxy_home/server" -host 127.0.0.1 -port "$(port main)"); }

ready() { curl -sf "http://127.0.0.1:$(port main)/version"; }

addresses() { echo "TOXIPROXY_URL=http://127.0.0.1:$(port main)"; }

tool() { # PATH CURL_ARG...
    exec curl -sS "http://127.0.0.1:$(port main)/${1#/}" "${@:2}"
}
