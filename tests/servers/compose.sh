# shellcheck shell=bash
# Docker Compose from conda-forge, for the image test. No server: nothing is started.

about="Docker Compose; fetched, not started"

fetch() { conda_tool docker-compose 5.5.1; }

tool() { # COMPOSE_ARG...
    fetch
    exec docker-compose "$@"
}
