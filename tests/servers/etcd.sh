# shellcheck shell=bash
# etcd from conda-forge, as the store of the Kubernetes API server.

about="etcd"
ports=(main peer)

fetch() {
    need_command curl curl ca-certificates
    conda_tool etcd 3.4.16
}

launch() {
    local client peer
    client="http://127.0.0.1:$(port main)" peer="http://127.0.0.1:$(port peer)"
    command=(
        etcd --data-dir "$data/etcd" --log-level warn --unsafe-no-fsync
        --listen-client-urls "$client" --advertise-client-urls "$client"
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
    )
}

ready() { curl -sf "http://127.0.0.1:$(port main)/health"; }

addresses() { echo "ETCD_URL=http://127.0.0.1:$(port main)"; }
