"""The image test: builds the last stage of the Dockerfile, and runs it in each of its roles."""
