# shellcheck shell=bash
# Two releases of a Python application, whose requirements are in NAME/old.txt and NAME/new.txt.

# shellcheck disable=SC2154 # `application` is set by the file that sources this one
release_home() { cache_folder "$application-$1" "$files/$application/$1.txt"; } # old|new

fetch() {
    local release
    # The old releases do not run on later versions of Python.
    [[ $(python3 --version) == "Python 3.11."* ]] || conda_tool python 3.11
    for release in old new; do
        build_once "$(release_home "$release")" pip_packages -r "$files/$application/$release.txt"
    done
}

# Runs Python with only the packages of this release.
release_python() { # old|new ARG...
    fetch
    PYTHONDONTWRITEBYTECODE="" PYTHONPATH=$(release_home "$1") exec python3 -S "${@:2}"
}
