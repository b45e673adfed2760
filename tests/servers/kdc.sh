# shellcheck shell=bash
# MIT Kerberos's KDC for the realm TOWPATH.TEST, whose tickets last ten seconds. Debian's packages are unpacked into the
# cache instead of installed, because installing them would configure and start a KDC for the whole machine.

about="Kerberos KDC, users.keytab with other, worker and cached"

kdc_home=$(cache_folder kdc "$files/kdc.sh" /etc/os-release)

unpack_packages() { # FOLDER
    local package download=(apt-get install -y -q --download-only --no-install-recommends -o Debug::NoLocking=1
        -o "Dir::Cache::archives=$1/packages" krb5-kdc krb5-admin-server krb5-user)
    mkdir -p "$1/packages/partial"
    (
        flock 7 # other servers may be installing packages
        "${download[@]}" || { apt-get update -q && "${download[@]}"; }
    ) 7>>"$TOWPATH_CACHE/apt.lock" || return
    for package in "$1"/packages/*.deb; do
        if [[ -e $package ]]; then dpkg-deb --extract "$package" "$1" || return; fi
    done
    rm -r "$1/packages"
}

fetch() { build_once "$kdc_home" unpack_packages; }

# Writes a script for each program, which runs it with its libraries and this realm's configuration. Packages that the
# machine already has were not unpacked, so its own folders are searched too.
write_programs() {
    local program libraries
    libraries=$kdc_home/usr/lib/$(uname -m)-linux-gnu
    for program in krb5kdc kdb5_util kadmin.local kinit klist; do
        cat >"$data/$program" <<END
#!/bin/sh
export LD_LIBRARY_PATH='$libraries' KRB5_CONFIG='$data/krb5.conf' KRB5_KDC_PROFILE='$data/kdc.conf'
PATH='$kdc_home/usr/sbin:$kdc_home/usr/bin:/usr/sbin:/usr/bin' exec $program "\$@"
END
        chmod +x "$data/$program"
    done
    cat >"$data/kdc.conf" <<END
[kdcdefaults]
kdc_listen = 127.0.0.1:$(port main)
kdc_tcp_listen = 127.0.0.1:$(port main)
[realms]
TOWPATH.TEST = {
    database_name = $data/principals
    key_stash_file = $data/stash
    supported_enctypes = aes256-cts-hmac-sha1-96:normal
    max_life = 10s
    max_renewable_life = 1h
}
[dbmodules]
db_module_dir = $libraries/krb5/plugins/kdb
[logging]
default = FILE:$data/kdc.log
END
    cat >"$data/krb5.conf" <<END
[libdefaults]
default_realm = TOWPATH.TEST
dns_lookup_kdc = false
dns_canonicalize_hostname = false
qualify_shortname = ""
[realms]
TOWPATH.TEST = {
    kdc = 127.0.0.1:$(port main)
}
END
}

prepare() {
    local user
    write_programs
    "$data/kdb5_util" create -s -P secret || return
    "$data/kadmin.local" addprinc -pw secret kafka/localhost || return
    # `other` comes first, because a client that ignores its configured principal uses the keytab's first.
    for user in other worker cached; do
        "$data/kadmin.local" addprinc -randkey "$user" && "$data/kadmin.local" ktadd -k "$data/users.keytab" "$user" || return
    done
}

launch() { command=("$data/krb5kdc" -n); }

ready() { "$data/kinit" -k -t "$data/users.keytab" -c MEMORY:ready other; }

addresses() { echo "KDC_FOLDER=$data"; }
