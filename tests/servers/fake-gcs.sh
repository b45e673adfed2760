# shellcheck shell=bash
# fake-gcs-server, an emulator of Google Cloud Storage, with the bucket `public`. It checks no credentials.

about="fake-gcs-server"

readonly fake_gcs_version=1.56.1
fake_gcs_home="$TOWPATH_CACHE/fake-gcs-$fake_gcs_version"

fetch() {
    need_go
    need_command curl curl ca-certificates
    build_once "$fake_gcs_home" fake_gcs_program
}

fake_gcs_program() { # FOLDER
    GOBIN=$1 CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false" \
        go install -ldflags '-s -w' "github.com/fsouza/fake-gcs-server@v$fake_gcs_version"
}

prepare() { mkdir "$data/public"; }

launch() {
    command=("$fake_gcs_home/fake-gcs-server" -scheme http -host 127.0.0.1 -port "$(port main)"
        -public-host 127.0.0.1 -backend memory -data "$data" -log-level warn)
}

ready() { curl -sf "http://127.0.0.1:$(port main)/storage/v1/b/public"; }

addresses() { echo "FAKE_GCS_URL=http://127.0.0.1:$(port main)"; }
