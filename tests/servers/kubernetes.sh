# shellcheck shell=bash
# The Kubernetes API server from conda-forge, with RBAC and the default admission plugins. There are no controllers and
# no kubelet, so objects are validated and stored, but no pod runs. The kubeconfig has two contexts: `admin`, the
# default, and `deployer`, a user without any rights until a test grants them.

about="Kubernetes API server, with kubectl and helm"
needs=(etcd)

readonly kubernetes_version=1.34.3 helm_version=4.2.0
kubernetes_home="$TOWPATH_CACHE/kubernetes-$kubernetes_version-helm-$helm_version"

fetch() {
    need_command openssl openssl
    need_command jq jq
    build_once "$kubernetes_home" kubernetes_programs
}

kubernetes_programs() { # FOLDER
    conda_packages "$1" kubernetes-{server,client}="$kubernetes_version" "kubernetes-helm=$helm_version"
}

prepare() {
    openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 \
        -keyout "$data/key.pem" -out "$data/cert.pem"
    (
        umask 077
        printf '%s,admin,1,system:masters\n%s,deployer,2\n' "$(openssl rand -hex 16)" "$(openssl rand -hex 16)" >"$data/tokens"
    )
}

launch() {
    local token user
    tool kubectl config set-cluster test --server "https://127.0.0.1:$(port main)" \
        --certificate-authority "$data/cert.pem" >/dev/null
    while IFS=, read -r token user _; do
        tool kubectl config set-credentials "$user" --token "$token"
        tool kubectl config set-context "$user" --cluster test --user "$user"
    done <"$data/tokens" >/dev/null
    tool kubectl config use-context admin >/dev/null
    command=(
        "$kubernetes_home/env/bin/kube-apiserver" --bind-address 127.0.0.1 --secure-port "$(port main)"
        --etcd-servers "http://127.0.0.1:$(<"$TOWPATH_SERVICES_DIR/etcd/port.main")"
        --tls-cert-file "$data/cert.pem" --tls-private-key-file "$data/key.pem"
        --token-auth-file "$data/tokens" --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16
        --service-account-issuer https://127.0.0.1 --service-account-key-file "$data/cert.pem"
        --service-account-signing-key-file "$data/key.pem"
        # The server refuses to publish a loopback address as the endpoint of the Service `kubernetes`.
        --advertise-address 127.0.0.1 --endpoint-reconciler-type none
    )
}

ready() { tool kubectl get --raw /readyz; }

addresses() { echo "KUBERNETES_KUBECONFIG=$data/kubeconfig"; }

# The clients see only this server, whatever cluster the user has configured.
tool() { # kubectl|helm ARG...
    env -i HOME="$data" "$kubernetes_home/env/bin/$1" --kubeconfig "$data/kubeconfig" "${@:2}"
}
