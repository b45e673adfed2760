# shellcheck shell=bash
# Synapse, a Matrix server, which tests/suites/applications starts and stops itself.

about="two releases of Synapse; fetched, not started"
application=synapse

# shellcheck source=tests/servers/python/releases.sh
source "$files/python/releases.sh"

tool() { release_python "$1" -m synapse.app.homeserver "${@:2}"; } # old|new ARG...
