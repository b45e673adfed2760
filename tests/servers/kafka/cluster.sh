# shellcheck shell=bash
# A Kafka cluster of three brokers and a separate controller, so that any broker can stop without affecting the metadata.
# For kafka-controller.sh and kafka-N.sh, which set `node` and `role`.

# shellcheck source=tests/servers/kafka/jars.sh
source "$files/kafka/jars.sh"

host=${TOWPATH_KAFKA_HOST:-127.0.0.1}
controller_node=100
cluster_id=dG93cGF0aC10aHJlZS1icg

# shellcheck disable=SC2154 # set by the file that sources this one
write_configuration() {
    local listener=PLAINTEXT
    if [[ $role == controller ]]; then listener=CONTROLLER; fi
    cat >"$dir/node.properties" <<END
process.roles=$role
node.id=$node
controller.quorum.voters=$controller_node@$host:$(load kafka-controller && port main)
controller.listener.names=CONTROLLER
listeners=$listener://$host:$(port main)
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=$data
default.replication.factor=3
min.insync.replicas=2
offsets.topic.num.partitions=5
transaction.state.log.num.partitions=5
group.initial.rebalance.delay.ms=0
${TOWPATH_KAFKA_CONFIGURATION:-}
END
}

prepare() {
    local command
    write_configuration
    kafka_java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    "${command[@]}" kafka.tools.StorageTool format -t "$cluster_id" -c "$dir/node.properties"
}

launch() {
    write_configuration
    kafka_java -Xms128m -Xmx1g "${server_options[@]}"
    command+=(kafka.Kafka "$dir/node.properties")
}

ready() { tail -c "+$log_start" "$log" | grep -q 'Kafka Server started'; }

addresses() { echo "KAFKA_NODE_$node=$host:$(port main)"; }
