# shellcheck shell=bash
# Runs a build with huge pages for rustc's allocator. It then has a quarter as many page faults, which are slow in a
# virtual machine.
with_huge_pages() { # COMMAND...
    if [[ -e /sys/kernel/mm/transparent_hugepage ]]; then
        MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always} "$@"
    else
        "$@"
    fi
}
