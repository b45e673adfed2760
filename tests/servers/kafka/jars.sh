# shellcheck shell=bash
# The jars of Apache Kafka, and how a program in them is run; for kafka.sh and connect.sh.

kafka_home=$(cache_folder kafka "$files/kafka/pom.xml")

fetch() {
    need_maven
    need_jdk 17 >/dev/null
    build_once "$kafka_home" kafka_jars
}

kafka_jars() { maven_jars "$files/kafka/pom.xml" "$1"; } # FOLDER

# Test servers get little load, so the optimizing compiler and a concurrent collector would cost more CPU time than
# they save. Benchmarks set level 4, which also selects Kafka's usual collector.
server_options=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UseTransparentHugePages)
if [[ ${TOWPATH_KAFKA_COMPILER_LEVEL:-1} != 1 ]]; then
    server_options=("-XX:TieredStopAtLevel=$TOWPATH_KAFKA_COMPILER_LEVEL" -XX:+UseG1GC)
fi

# Formats the storage of a new single-node cluster.
format_storage() { # PROPERTIES STORAGE_TOOL_ARG...
    local command id
    id=$(printf 'kafka-%05d%05d' "$RANDOM" "$RANDOM" | base64 | tr -d =)
    kafka_java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    "${command[@]}" kafka.tools.StorageTool format --standalone -t "$id" -c "$@"
}

# Sets `command` to the start of a command line; the class and its arguments follow.
kafka_java() { # JVM_OPTION...
    command=(
        "$(need_jdk 17)/bin/java" "$@" -cp "$kafka_home/lib/*"
        "-Dlog4j2.configurationFile=$files/kafka/log4j2.properties"
    )
}
