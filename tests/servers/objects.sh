# shellcheck shell=bash
# No server: a client for minio, azurite and fake-gcs that reads their objects with libraries other than ours.

about="a reader of stored objects (no server)"

objects_home=$(cache_folder objects "$files/objects/requirements.txt" <(python3 --version))

fetch() { build_once "$objects_home" pip_packages -r "$files/objects/requirements.txt"; }

tool() { # see objects/client.py
    fetch
    PYTHONDONTWRITEBYTECODE="" PYTHONPATH=$objects_home exec python3 "$files/objects/client.py" "$@"
}
