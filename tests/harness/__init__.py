"""What the Python suites share: servers, clusters, pipelines, database clients and comparisons."""
