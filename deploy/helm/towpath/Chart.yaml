apiVersion: v2
name: towpath
description: A native runtime for Kafka Connect connectors
version: 0.1.8
appVersion: 0.1.8
kubeVersion: ">=1.25.0-0"
