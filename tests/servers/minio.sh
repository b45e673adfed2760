# shellcheck shell=bash
# MinIO, for S3's API. The user is `towpath`, with the password `towpath-secret`. The bucket `private` needs that login;
# `public` needs none, so that a client for Google's XML API, which has the same uploads, can write to it.

about="MinIO"

fetch() {
    need_command curl curl ca-certificates
    conda_tool minio-server 2025.01.20.14.49.07
}

launch() {
    command=(env MINIO_ROOT_USER=towpath MINIO_ROOT_PASSWORD=towpath-secret MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=1
        minio server --address "127.0.0.1:$(port main)" --certs-dir "$data/certs" --quiet "$data/objects")
}

ready() { curl -sf "http://127.0.0.1:$(port main)/minio/health/cluster"; }

populate() { "$files/../services" objects-tool prepare s3 "http://127.0.0.1:$(port main)"; }

addresses() { echo "MINIO_URL=http://127.0.0.1:$(port main)"; }
