# shellcheck shell=bash
# Wagtail, a content management system, for tests/suites/applications. No server: nothing is started.

about="two releases of Wagtail; fetched, not started"
application=wagtail

# shellcheck source=tests/servers/python/releases.sh
source "$files/python/releases.sh"

tool() { release_python "$1" "$files/wagtail/steps.py" "${@:2}"; } # old|new DATABASE_URL STEP...
