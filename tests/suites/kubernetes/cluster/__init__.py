"""A Kubernetes cluster of one node that runs real pods, in private namespaces and without a route out."""
