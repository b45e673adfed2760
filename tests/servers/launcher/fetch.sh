# shellcheck shell=bash
# Where servers and tools come from: Debian packages, and a cache outside the checkout for Maven jars and for packages
# from conda-forge and PyPI.

is_root() { [[ $EUID -eq 0 ]]; }

# The packages are installed when we are root; otherwise the reader is told which they are. The list of packages is
# only refreshed when an install with the present one fails.
install_packages() { # PACKAGE...
    is_root || die "needs these Debian packages: apt-get install --no-install-recommends $*"
    command -v apt-get >/dev/null || die "needs the equivalent of these Debian packages: $*"
    local log="$TOWPATH_SERVICES_DIR/apt.log"
    (
        flock 8 # two apt-get at once would refuse each other
        export DEBIAN_FRONTEND=noninteractive
        local install=(apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=300 "$@")
        say "installing $*"
        "${install[@]}" >>"$log" 2>&1 8>&- && exit 0
        apt-get update -q >>"$log" 2>&1 8>&- || die_with_log "apt-get update did not work" "$log"
        "${install[@]}" >>"$log" 2>&1 8>&- || die_with_log "could not install $*" "$log"
    ) 8>>"$TOWPATH_CACHE/apt.lock"
}

need_command() { # COMMAND PACKAGE...
    command -v "$1" >/dev/null || install_packages "${@:2}"
}

jdk_version() { # JAVA_HOME: its major version, if it is a whole JDK
    [[ -x $1/bin/java && -x $1/bin/javac && -r $1/release ]] || return 1
    [[ $(<"$1/release") =~ JAVA_VERSION=\"([0-9]+) ]] && echo "${BASH_REMATCH[1]}"
}

# The oldest JDK on this machine that is new enough: it is the one that the servers' authors tested longest.
find_jdk() { # OLDEST_VERSION
    local home version best="" best_version=9999
    for home in "${JAVA_HOME:-/nonexistent}" /usr/lib/jvm/* /opt/*jdk* /opt/java/* "$HOME"/.sdkman/candidates/java/* \
        "$TOWPATH_CACHE"/openjdk-*[0-9]/env/lib/jvm; do
        version=$(jdk_version "$home") || continue
        if ((version >= $1 && version < best_version)); then
            best=$home best_version=$version
        fi
    done
    [[ -n $best ]] && echo "$best"
}

# Prints the home of a JDK of this version or newer.
need_jdk() { # OLDEST_VERSION
    find_jdk "$1" && return
    # Debian's JDK is preferred, because Maven then trusts the machine's certificate authorities.
    if is_root && (install_packages default-jdk-headless) && find_jdk "$1"; then return; fi
    conda_tool openjdk 25 && find_jdk "$1"
}

need_maven() {
    # Maven ends before the optimizing compiler would pay off.
    export MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}"
    command -v mvn >/dev/null && return
    if is_root; then install_packages maven default-jdk-headless; else conda_tool maven 3.9; fi
    JAVA_HOME=$(need_jdk 17)
    export JAVA_HOME
}

is_at_least() { printf '%s\n' "$@" | sort --version-sort --check=quiet; } # OLDEST_VERSION VERSION

# Debian 12's Go, Node.js and Python are too old. Without micromamba, downloading a newer one takes any Python.
need_go() { is_at_least go1.27 "$(go env GOVERSION 2>/dev/null)" || conda_tool go-nocgo 1.27; }
need_node() { { command -v npm >/dev/null && is_at_least v26 "$(node --version)"; } || conda_tool nodejs 26; }
need_python() { need_command python3 python3 && { is_at_least "Python 3.14" "$(python3 --version)" || conda_tool python 3.14; }; }

# The cache folder for what is made out of these files; another content is another folder.
cache_folder() { # NAME FILE...
    local name=$1 sum
    shift
    sum=$(cat "$@" | sha256sum)
    echo "$TOWPATH_CACHE/$name-${sum:0:12}"
}

# The cache for programs that run as the user nobody, who usually cannot enter root's home folder.
public_cache() {
    if is_root && ! "${unprivileged[@]}" test -x "$TOWPATH_CACHE"; then echo /var/cache/towpath; else echo "$TOWPATH_CACHE"; fi
}

# Runs `BUILD FOLDER ARG...` once for this folder, whoever asks at the same time. What a build leaves half done is never seen.
build_once() { # FOLDER BUILD ARG...
    [[ -d $1 ]] && return
    (umask 022 && mkdir -p "${1%/*}")
    (
        flock 8
        [[ -d $1 ]] && exit 0
        local started
        umask 022 # some servers run as another user
        started=$(now_ms)
        say "fetching into $1"
        rm -rf "$1.partial"
        mkdir -p "$1.partial"
        "$2" "$1.partial" "${@:3}" >"$1.log" 2>&1 8>&- || die_with_log "could not be fetched or built" "$1.log"
        mv "$1.partial" "$1"
        say "fetched after $(seconds_since "$started")"
    ) 8>>"$1.lock"
}

# One at a time, because Maven 3.8 does not lock its local repository.
maven() { flock "$TOWPATH_CACHE/maven.lock" mvn -q -B "$@"; } # ARG...

# All jars that a pom names, with what they need, into FOLDER/lib.
maven_jars() { # POM FOLDER MAVEN_ARG...
    cp "$1" "$2/pom.xml"
    maven -f "$2/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$2/lib" "${@:3}"
}

pip_packages() { # FOLDER PIP_ARG...
    python3 -m pip --version || install_packages python3-pip
    python3 -m pip install --quiet --no-compile --target "$@"
}

# Installs programs from conda-forge into FOLDER/env/bin. Without micromamba, it uses the conda project's library.
conda_packages() { # FOLDER PACKAGE...
    local rattler=$TOWPATH_CACHE/py-rattler-0.30.2
    if command -v micromamba >/dev/null; then
        micromamba create -y -p "$1/env" --override-channels -c conda-forge "${@:2}"
    else
        build_once "$rattler" pip_packages "py-rattler==${rattler##*-}" &&
            PYTHONPATH=$rattler python3 "$files/launcher/conda_install.py" "$1/env" "${@:2}"
    fi
}

# Installs a package from conda-forge into the cache, and puts its programs on the PATH.
conda_tool() { # PACKAGE VERSION
    build_once "$TOWPATH_CACHE/$1-$2" conda_packages "$1=$2" && PATH=$TOWPATH_CACHE/$1-$2/env/bin:$PATH
}

# conda-forge's build saves some minutes of compiling.
cargo_plugin() { # FOLDER CRATE VERSION
    conda_packages "$1" "$2=$3" || cargo install --locked --debug --root "$1/env" "$2@$3"
}
