# shellcheck shell=bash
# An OpenTelemetry collector that writes all it gets into a file, one JSON object a line. Built from otelcol/, which puts it
# together from its makers' parts: a whole one has hundreds.

about="OpenTelemetry collector"
ports=(main http health)

otelcol_home=$(cache_folder otelcol "$files"/otelcol/*)

fetch() {
    need_go
    need_command curl curl ca-certificates
    build_once "$otelcol_home" otelcol_program
}

# Go's own caches are left as they are: other builds on this machine share them.
otelcol_program() { # FOLDER
    cd "$files/otelcol" || return
    CGO_ENABLED=0 go build -mod=readonly -trimpath -buildvcs=false -ldflags '-s -w' -o "$1/otelcol" .
}

launch() {
    cat >"$dir/otelcol.yaml" <<END
receivers:
  otlp:
    protocols:
      grpc: {endpoint: "127.0.0.1:$(port main)"}
      http: {endpoint: "127.0.0.1:$(port http)"}
exporters:
  file: {path: "$data/received.jsonl", format: json, append: true, flush_interval: 100ms}
extensions:
  health_check: {endpoint: "127.0.0.1:$(port health)"}
service:
  extensions: [health_check]
  telemetry: {metrics: {level: none}, logs: {level: warn}}
  pipelines:
    traces: {receivers: [otlp], exporters: [file]}
    metrics: {receivers: [otlp], exporters: [file]}
    logs: {receivers: [otlp], exporters: [file]}
END
    command=("$otelcol_home/otelcol" --config "$dir/otelcol.yaml")
}

ready() { curl -sf "http://127.0.0.1:$(port health)/"; }

addresses() {
    cat <<END
OTELCOL_GRPC=http://127.0.0.1:$(port main)
OTELCOL_HTTP=http://127.0.0.1:$(port http)
OTELCOL_RECEIVED=$data/received.jsonl
END
}
