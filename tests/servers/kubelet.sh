# shellcheck shell=bash
# What tests/suites/kubernetes needs to run pods: the programs of kubernetes.sh, and those of a node from conda-forge
# and Debian. No server: the suite starts them in namespaces of its own.

# shellcheck source=tests/servers/kubernetes.sh
source "$files/kubernetes.sh"
# shellcheck source=tests/servers/debian/packages.sh
source "$files/debian/packages.sh"

about="the programs of a Kubernetes node; fetched, not started"
needs=()
launch() { die "is not a server: use \`tests/run kubernetes\`"; }

# catatonit is linked statically, so it also serves as the pods' pause program.
packages=(containerd runc containernetworking-plugins catatonit)
runtime_home=$(packages_folder container-runtime "${packages[@]}")

fetch() {
    need_command ip iproute2
    need_command iptables-legacy iptables
    need_command openssl openssl
    build_once "$kubernetes_home" kubernetes_programs
    build_once "$runtime_home" unpack_packages "${packages[@]}"
    conda_tool etcd 3.4.16
    conda_tool coredns 1.8.4
}

# Runs a command with all these programs on the PATH.
tool() { # COMMAND...
    fetch
    PATH=$kubernetes_home/env/bin:$runtime_home/usr/bin:$runtime_home/usr/sbin:$PATH CNI_PATH=$runtime_home/usr/lib/cni exec "$@"
}
