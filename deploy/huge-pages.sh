# shellcheck shell=bash
# Makes rustc's allocator use huge pages. It then has a quarter as many page faults, which are slow in a virtual machine.
if [[ -e /sys/kernel/mm/transparent_hugepage ]]; then
    export MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always}
fi
