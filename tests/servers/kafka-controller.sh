# shellcheck shell=bash
# The controller of the three-broker Kafka cluster.

# shellcheck source=tests/servers/kafka/cluster.sh
source "$files/kafka/cluster.sh"

about="Apache Kafka, the controller of kafka-1, kafka-2 and kafka-3"
node=$controller_node role=controller
