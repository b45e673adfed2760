# shellcheck shell=bash
# Apicurio Registry, which speaks the API of Confluent's schema registry. Its schemas are in memory: a stop forgets them.

about="Apicurio Registry, Confluent's API"
ports=(main management)

readonly apicurio_version=3.3.3
apicurio_home="$TOWPATH_CACHE/apicurio-$apicurio_version"

fetch() {
    need_maven
    need_command curl curl ca-certificates
    need_jdk 21 >/dev/null
    build_once "$apicurio_home" apicurio_archive
}

apicurio_archive() { # FOLDER
    local archive=io.apicurio:apicurio-registry-app:$apicurio_version:tar.gz:all
    maven dependency:get "-Dartifact=$archive" -Dtransitive=false
    maven dependency:copy "-Dartifact=$archive" "-DoutputDirectory=$1/archive"
    tar -xzf "$1"/archive/*.tar.gz -C "$1"
    rm -r "$1/archive"
}

# The flags for the JVM spare a second of each start.
launch() {
    command=(
        "$(need_jdk 21)/bin/java" -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1
        -Dquarkus.http.host=127.0.0.1 "-Dquarkus.http.port=$(port main)"
        -Dquarkus.management.host=127.0.0.1 "-Dquarkus.management.port=$(port management)"
        -Dapicurio.rules.global.compatibility=BACKWARD
        -jar "$apicurio_home/quarkus-run.jar"
    )
}

ready() { curl -sf "http://127.0.0.1:$(port management)/health/ready"; }

addresses() { echo "SCHEMA_REGISTRY_URL=http://127.0.0.1:$(port main)/apis/ccompat/v7"; }

tool() { # PATH CURL_ARG...
    exec curl -sS "http://127.0.0.1:$(port main)/apis/ccompat/v7/${1#/}" "${@:2}"
}
