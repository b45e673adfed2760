# shellcheck shell=bash
# A private Docker engine from Debian's packages, unpacked without installing them. It needs root. It has a network
# namespace of its own without a route out, so it changes no interface or firewall rule of the machine, and it cannot
# pull images. To reach a published port, run the client with `nsenter --net=$DOCKER_NETWORK_NAMESPACE`.

about="Docker engine without a network"
discard_signal=TERM # KILL would leave its cgroups behind

# shellcheck source=tests/servers/debian/packages.sh
source "$files/debian/packages.sh"

packages=(docker.io containerd runc tini libdevmapper1.02.1)
docker_home=$(packages_folder docker "${packages[@]}")
# Images outlive `down`, so that the next build reuses their layers.
docker_store=$TOWPATH_CACHE/images/docker
docker_host=unix://$dir/socket

fetch() {
    is_root || die "needs root, for namespaces and cgroups"
    need_command ip iproute2
    need_command iptables iptables
    need_command pkill procps
    build_once "$docker_home" unpack_packages "${packages[@]}"
}

launch() {
    mkdir -p "$docker_store"
    flock --nonblock "$docker_store" true || die "another engine is using $docker_store"
    command=(
        env "PATH=$docker_home/usr/bin:$docker_home/usr/sbin:$PATH" "LD_LIBRARY_PATH=$(libraries_in "$docker_home")"
        unshare --net --mount "$files/docker/engine" "$docker_host" "$docker_store"
    )
}

docker_client() { "$docker_home/usr/bin/docker" --host "$docker_host" "$@"; } # DOCKER_ARG...

ready() { docker_client version; }

# Removes what an interrupted test has left in the store, and the layers of replaced images.
populate() {
    local container
    for container in $(docker_client ps --all --quiet); do docker_client rm --force "$container" || return; done
    docker_client system prune --force --volumes
}

addresses() {
    cat <<END
DOCKER_HOST=$docker_host
DOCKER_CLIENTS=$docker_home/usr/bin
DOCKER_NETWORK_NAMESPACE=/proc/$(server_pid)/ns/net
END
}

tool() { docker_client "$@"; } # DOCKER_ARG...
