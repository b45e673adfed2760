# shellcheck shell=bash
# The jars of Apache Kafka, and how a program in them is run; for kafka.sh and connect.sh.
# TOWPATH_KAFKA_VERSION selects the brokers' release, from 3.3 on. The tools and Kafka Connect keep that of pom.xml.

server_version=$(select_version KAFKA 4.4.0)
kafka_pom=$files/kafka/broker-pom.xml
kafka_options=("-Dkafka.version=$server_version")
kafka_home=$(cache_folder "broker-$server_version" "$kafka_pom")

fetch() {
    need_maven
    need_jdk 17 >/dev/null
    build_once "$kafka_home" kafka_jars
}

kafka_jars() { maven_jars "$kafka_pom" "$1" "${kafka_options[@]}"; } # FOLDER

# Makes `fetch` and `kafka_java` use the jars of Kafka Connect and the tools.
use_connect_jars() {
    kafka_pom=$files/kafka/pom.xml
    kafka_options=()
    kafka_home=$(cache_folder kafka "$kafka_pom")
}

# Prints how a single node finds its controller. Dynamic quorums need Kafka 3.9, so Kafka 3 gets a static one.
quorum_setting() { # ADDRESS
    if [[ $server_version == 3.* ]]; then
        echo "controller.quorum.voters=1@$1"
    else
        echo "controller.quorum.bootstrap.servers=$1"
    fi
}

# Test servers get little load, so the optimizing compiler and a concurrent collector would cost more CPU time than
# they save. Benchmarks set level 4, which also selects Kafka's usual collector.
server_options=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UseTransparentHugePages)
if [[ ${TOWPATH_KAFKA_COMPILER_LEVEL:-1} != 1 ]]; then
    server_options=("-XX:TieredStopAtLevel=$TOWPATH_KAFKA_COMPILER_LEVEL" -XX:+UseG1GC)
fi

# Formats the storage of a new single-node cluster.
format_storage() { # PROPERTIES STORAGE_TOOL_ARG...
    local command id quorum=(--standalone)
    if [[ $server_version == 3.* ]]; then quorum=(); fi
    id=$(printf 'kafka-%05d%05d' "$RANDOM" "$RANDOM" | base64 | tr -d =)
    kafka_java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    "${command[@]}" kafka.tools.StorageTool format "${quorum[@]}" -t "$id" -c "$@"
}

# Sets `command` to the start of a command line; the class and its arguments follow. `extra_class_path` is optional.
kafka_java() { # JVM_OPTION...
    command=(
        "$(need_jdk 17)/bin/java" "$@" -cp "$kafka_home/lib/*${extra_class_path:+:$extra_class_path}"
        "-Dlog4j2.configurationFile=$files/kafka/log4j2.properties"
    )
}
