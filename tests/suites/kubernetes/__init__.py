"""The Kubernetes test: operates the Helm chart on a cluster of one node, while records flow."""
