# All of Towpath's programs in one image; see docs/start/installing.md. From the root of the repository:
#   docker build -f deploy/docker/Dockerfile -t towpath .
# It uses no BuildKit feature, because Debian 12's Docker defaults to the classic builder.

FROM rust:1.100-bookworm AS build
# The image has a C and C++ compiler, make and perl; TLS and compression are built from source.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends cmake jq libsasl2-dev maven unzip default-jdk-headless \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# A copy of the sources may have CRLF line ends, or no execute permissions.
RUN grep -rlIZ "$(printf '\r')" . | xargs -0r sed -i 's/\r$//' \
    && chmod -R 755 deploy data-plane/java-host
# The commit that the programs report: 40 hexadecimal digits, or empty if it is unknown. The context has no `.git`.
ARG TOWPATH_COMMIT=""
# The intermediate files would add gigabytes to the layer.
RUN cargo install --locked --profile dist --path cli/towpath --features programs,kerberos --root /programs \
    && rm -rf target
RUN deploy/stage /programs/bin /staged
# Debezium's Java plugins, which `ENABLE_DEBEZIUM_*` variables enable. The script has the defaults.
ARG DEBEZIUM=""
ARG DEBEZIUM_VERSION=""
RUN deploy/docker/stage-debezium /staged $DEBEZIUM

# Debian 13 has Java 25. Programs built on Debian 12 run on it.
FROM debian:trixie-slim
# Set it to nothing for a smaller image that cannot run Java plugins.
ARG JAVA=openjdk-25-jre-headless
# The certificates are for public brokers and token servers. Java's package needs the folder for manual pages.
# Strimzi's `spec.build` runs curl and unzip in this image.
# A new volume inherits the permissions of /var/lib/towpath, and OpenShift runs any UID in group 0.
RUN mkdir -p /usr/share/man/man1 /usr/share/towpath/plugins /opt/kafka/plugins \
    && groupadd --system --gid 999 towpath \
    && useradd --system --uid 999 --gid 999 --home-dir /var/lib/towpath --shell /usr/sbin/nologin towpath \
    && install --directory --owner 999 --group 0 --mode 775 /var/lib/towpath \
    && apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl libsasl2-modules-gssapi-mit tini unzip $JAVA \
    && apt-get clean \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /staged/ /usr/local/
COPY deploy/docker/towpath-health deploy/docker/towpath-start /usr/local/bin/
COPY deploy/strimzi/kafka_connect_run.sh /opt/kafka/
# COPY keeps the checkout's permissions and line ends.
RUN set -- /usr/local/bin/towpath-health /usr/local/bin/towpath-start /opt/kafka/kafka_connect_run.sh \
    && sed -i 's/\r$//' "$@" \
    && chmod 755 "$@"
# The JVM takes the encoding of file names from the locale.
ENV LANG=C.UTF-8
# The control plane listens on 127.0.0.1 unless told otherwise, which nobody outside a container can reach.
ENV TOWPATH_REST_ADDRESS=:8083 \
    TOWPATH_GRPC_ADDRESS=:7083 \
    TOWPATH_DATA_DIR=/var/lib/towpath/control-plane
# For `RUN towpath plugin install` in a derived image: the default folder would be in the volume.
# Only root may write here: workers run what appears in this folder, and a file sink writes as the worker's user.
ENV TOWPATH_PLUGIN_DIR=/usr/local/share/towpath/plugins
# Kubernetes needs a number to tell that this is not root.
USER 999:999
WORKDIR /var/lib/towpath
VOLUME /var/lib/towpath
EXPOSE 8083 8084 7083
HEALTHCHECK --interval=10s --retries=9 --start-period=5m CMD ["towpath-health"]
# tini reaps orphans, forwards signals, and exits with the command's code. `-s` lets it run under `docker run --init` too.
# It signals only its child: a worker stops its plugins' processes itself, after their tasks.
ENTRYPOINT ["/usr/bin/tini", "-s", "--"]
# Programs stop in order on SIGTERM, Docker's default.
CMD ["towpath-start"]
