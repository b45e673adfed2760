# shellcheck shell=bash
# Debian 12's packages, unpacked into the cache. Installing them would start web servers and upgrade the system's Perl.

# The cache folder for these packages.
packages_folder() { cache_folder "$1" <(echo "${@:2}"); } # NAME PACKAGE...

# Dependencies are not resolved. Absolute links become relative ones, so that they stay inside the folder.
unpack_packages() ( # FOLDER PACKAGE...
    local archive link
    cd "$1" || exit
    apt-get download "${@:2}" || { apt-get update -q && apt-get download "${@:2}"; } || exit
    for archive in *.deb; do
        dpkg --extract "$archive" . && rm "$archive" || exit
    done
    find . -type l -lname '/*' | while read -r link; do
        ln -sfn "$(realpath -ms --relative-to="${link%/*}" ".$(readlink "$link")")" "$link" || exit
    done
)

libraries_in() { echo "$1/usr/lib/$(uname -m)-linux-gnu"; } # FOLDER
