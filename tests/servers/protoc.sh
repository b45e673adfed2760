# shellcheck shell=bash
# protoc with its Go and Java plugins, for the examples of docs/develop/grpc.md. No server: nothing is started.

about="protoc and its Go and Java plugins; fetched, not started"

go_example="$files/../../docs/examples/grpc"
protoc_home=$(cache_folder protoc "$files/protoc/pom.xml" "$go_example/go.mod")

# otelcol is built with the same settings and library versions, so Go compiles gRPC only once.
use_go() { export CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false"; }

fetch() {
    need_go
    need_maven
    use_go
    build_once "$protoc_home" protoc_programs
}

protoc_programs() { # FOLDER
    local platform
    platform=linux-$(uname -m)
    MAVEN_OPTS="${MAVEN_OPTS:-} -Dplatform=${platform/aarch64/aarch_64}" maven_jars "$files/protoc/pom.xml" "$1" || return
    install -D "$1"/lib/protoc-[0-9]*.exe "$1/bin/protoc" || return
    install "$1"/lib/protoc-gen-grpc-java-*.exe "$1/bin/protoc-gen-grpc-java" || return
    cd "$go_example" || return
    GOBIN="$1/bin" go install tool && go build google.golang.org/grpc
}

# Runs a command with protoc and its plugins on the PATH.
tool() { # COMMAND...
    fetch
    PATH="$protoc_home/bin:$PATH" exec "$@"
}
