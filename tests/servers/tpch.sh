# shellcheck shell=bash
# No server: DuckDB's generator of TPC-H's tables and queries, for tests/suites/applications.
# The extension requires DuckDB 1.5.5, which has no build for Python 3.15. That is why `.python-version` says 3.14.

about="a generator of TPC-H data (no server)"

tpch_home=$(cache_folder tpch "$files/tpch/requirements.txt" <(python3 --version))

fetch() { build_once "$tpch_home" pip_packages -r "$files/tpch/requirements.txt"; }

tool() { # SCALE FOLDER
    fetch
    PYTHONDONTWRITEBYTECODE="" PYTHONPATH=$tpch_home exec python3 "$files/tpch/generate.py" "$tpch_home" "$@"
}
