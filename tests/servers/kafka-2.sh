# shellcheck shell=bash
# A broker of the three-broker Kafka cluster.

# shellcheck source=tests/servers/kafka/cluster.sh
source "$files/kafka/cluster.sh"

about="Apache Kafka, broker 2 of three"
needs=(kafka-controller)
node=2 role=broker
