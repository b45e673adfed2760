# shellcheck shell=bash
# etcd from conda-forge, as the store of the Kubernetes API server.

about="etcd"
ports=(main peer)

readonly etcd_version=3.4.16
etcd_home="$TOWPATH_CACHE/etcd-$etcd_version"

fetch() {
    need_command curl curl ca-certificates
    build_once "$etcd_home" etcd_program
}

etcd_program() { conda_packages "$1" "etcd=$etcd_version"; } # FOLDER

launch() {
    local client peer
    client="http://127.0.0.1:$(port main)" peer="http://127.0.0.1:$(port peer)"
    command=(
        "$etcd_home/env/bin/etcd" --data-dir "$data/etcd" --log-level warn --unsafe-no-fsync
        --listen-client-urls "$client" --advertise-client-urls "$client"
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
    )
}

ready() { curl -sf "http://127.0.0.1:$(port main)/health"; }

addresses() { echo "ETCD_URL=http://127.0.0.1:$(port main)"; }
