# shellcheck shell=bash
# GSSAPI on the SASL listener of kafka-secure.sh. The broker only accepts tickets, so it runs without the KDC of kdc.sh.

# Made with ktutil from the password that kdc.sh gives the same principal, "secret":
#   addent -password -p kafka/localhost@TOWPATH.TEST -k 1 -e aes256-cts-hmac-sha1-96
broker_keytab=BQIAAABTAAIADFRPV1BBVEguVEVTVAAFa2Fma2EACWxvY2FsaG9zdAAAAAFrMAtDAQASACDjiNt06zhUGc0WUosPT2eJBQNFIYL09JlxaU/ZHdrtZAAAAAE=

# The JVM's option for the broker, which needs a default realm.
kerberos_option() { echo "-Djava.security.krb5.conf=$dir/krb5.conf"; }

# Writes the broker's files, and prints its settings.
add_kerberos() {
    printf '[libdefaults]\ndefault_realm = TOWPATH.TEST\n' >"$dir/krb5.conf"
    base64 -d <<<"$broker_keytab" >"$dir/broker.keytab"
    cat <<END
sasl.kerberos.service.name=kafka
listener.name.sasl_ssl.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required isInitiator=false \
useKeyTab=true storeKey=true keyTab="$dir/broker.keytab" principal="kafka/localhost@TOWPATH.TEST";
END
}
