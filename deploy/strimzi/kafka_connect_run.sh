#!/usr/bin/env bash
# Starts a worker from the files and variables that Strimzi's operator gives a KafkaConnect or KafkaMirrorMaker2 pod.
# The operator calls /opt/kafka/kafka_connect_run.sh. See docs/migrate/strimzi.md.
set -euo pipefail

mounted=$(dirname "${BASH_SOURCE[0]}")/custom-config
generated=$mounted/kafka-connect.properties
temporary=${TMPDIR:-/tmp}
# The MirrorMaker 2 configurations that the operator writes refer to this path.
configuration=$temporary/strimzi-connect.properties

warn() { echo "warning: $*" >&2; }

fail() {
    echo "error: $*" >&2
    exit 64
}

setting() { sed -n "s/^${1//./\\.}=//p" "$generated" | tail -n 1; } # KEY

report_ignored() {
    local reporters
    reporters=$(setting metric.reporters)
    if [[ -n $reporters ]]; then
        warn "\`metric.reporters\` are not loaded ($reporters); the worker serves its own metrics"
    fi
    if [[ ${KAFKA_CONNECT_JMX_EXPORTER_ENABLED:-} == true || -n $(setting prometheus.metrics.reporter.allowlist) ]]; then
        warn "the rules and the allow list of \`metricsConfig\` are ignored; metric names follow Strimzi's example rules"
    fi
    if [[ ${STRIMZI_JMX_ENABLED:-} == true ]]; then warn "\`jmxOptions\` is ignored; the worker has no JMX port"; fi
    if [[ ${STRIMZI_KAFKA_GC_LOG_ENABLED:-} == true ]]; then warn "\`jvmOptions.gcLoggingEnabled\` is ignored"; fi
    if [[ -n ${KAFKA_LOG4J_OPTS:-} ]]; then warn "KAFKA_LOG4J_OPTS is ignored"; fi
    if [[ -n ${STRIMZI_TRACING:-} ]]; then
        warn "the agent of \`tracing\` is not loaded; the OTEL_* variables configure the worker's own traces"
    fi
    if [[ -n ${KAFKA_MIRRORMAKER_2_CLUSTERS:-} && (-n ${STRIMZI_TRACING:-} || $reporters == *io.strimzi.*) ]]; then
        warn "remove \`tracing\` and \`strimziMetricsReporter\`: MirrorMaker 2 fails without their classes"
    fi
}

# Strimzi gives the JVM 75% of the container's memory. Here the JVM shares the container with the worker.
java_options() {
    local heap=${KAFKA_HEAP_OPTS:-${STRIMZI_DYNAMIC_HEAP_PERCENTAGE:+-XX:MaxRAMPercentage=50}}
    local options="$heap ${KAFKA_JVM_PERFORMANCE_OPTS:-} $KAFKA_OPTS"
    options=${options//\\/\\\\}
    echo "${options//$'\n'/ }"
}

# Adds the labels from which kcctl learns that an operator manages the connectors. The user's own take precedence.
worker_labels() {
    local labels label added=(kind=KafkaConnect)
    labels=$(setting worker.labels)
    if [[ -n ${KAFKA_MIRRORMAKER_2_CLUSTERS:-} ]]; then added=(kind=KafkaMirrorMaker2); fi
    if [[ ${ADVERTISED_HOSTNAME%%.*} =~ ^(.+)-(connect|mirrormaker2)-[0-9]+$ ]]; then added+=("cluster=${BASH_REMATCH[1]}"); fi
    if [[ $ADVERTISED_HOSTNAME =~ \.([^.]+)\.svc$ ]]; then added+=("namespace=${BASH_REMATCH[1]}"); fi
    # A reference may resolve to nothing, after which a comma would be invalid.
    if [[ $labels == \$* && $labels != *=* ]]; then added=(); fi
    for label in "${added[@]}"; do
        if [[ $labels != *strimzi.io/${label%%=*}* ]]; then labels+=${labels:+,}strimzi.io/$label; fi
    done
    echo "$labels"
}

# The operator's keys follow the defaults, so `spec.config` overrides them.
worker_configuration() {
    local metrics
    metrics=$(setting prometheus.metrics.reporter.listener)
    metrics=${metrics##*:}
    echo "listeners=http://:$(setting rest.advertised.port)"
    echo "worker.admin.listener=:${metrics:-9404}"
    echo "java.options=$(java_options)"
    # With the time to detect an outage and a two-minute reconciliation, a resource is NotReady within three minutes,
    # or four if packets are dropped.
    echo "status.failed.after.ms=20000"
    sed -E '/^((admin|consumer|producer)\.)?(metric\.reporters=|prometheus\.metrics\.reporter\.)/d' "$generated"
    # Replaces the operator's reference to the variable, which would mask the worker's id in logs like a secret.
    echo "rest.advertised.host.name=$ADVERTISED_HOSTNAME"
    echo "worker.labels=$(worker_labels)"
}

[[ -r $generated ]] || fail "cannot read $generated; this script needs Strimzi 0.47 or newer"
[[ -n $(setting control.plane.endpoints) ]] ||
    fail "set \`control.plane.endpoints\` in the resource's \`config\` to the nodes of Towpath's Helm chart"

# The host in the worker's id is POD.SERVICE.NAMESPACE.svc.
host=$(hostname -f 2>/dev/null || uname -n)
if [[ $host == *.svc.* ]]; then host=${host%.svc.*}.svc; fi
export ADVERTISED_HOSTNAME=$host
export KAFKA_OPTS="${KAFKA_OPTS:-} ${STRIMZI_JAVA_SYSTEM_PROPERTIES:-}"

# /tmp holds 5 MiB by default and outlives the container. A killed JVM leaves its unpacked libraries there.
rm -rf "$temporary"/{towpath-plugins-,libzstd-jni-,liblz4-java-,snappy-,hsperfdata_}* || true
report_ignored
worker_configuration >"$configuration"

logging=()
if [[ -z ${TOWPATH_LOG:-} && -e $mounted/log4j2.properties ]]; then
    logging=(--log4j-levels "$mounted/log4j2.properties")
else
    warn "\`logging\` is ignored, because TOWPATH_LOG is set or \`version\` is older than Kafka 4.0"
fi
exec towpath-worker "${logging[@]}" "$configuration"
