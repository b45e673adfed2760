"""The image test: builds the Dockerfile from existing programs, and runs the image in each of its roles."""
