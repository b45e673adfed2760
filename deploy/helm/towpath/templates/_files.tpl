{{/* The files that nodes and workers start from. */}}

{{- define "towpath.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Pod N is node N+1. */}}
{{- define "towpath.members" -}}
{{- $members := list }}
{{- range until (int .Values.nodes.replicas) }}
{{- $members = append $members (printf "%d=%s-node-%d.%s:7084/7083" (add1 .) $.Release.Name . (include "towpath.domain" $)) }}
{{- end }}
{{- join "," $members }}
{{- end }}

{{/* A container of the previous release that restarts during a rollout runs this too, so it may use no newer flag. */}}
{{- define "towpath.nodeScript" -}}
pod=$(uname -n)
ordinal=${pod##*-}
set -- "$@" --node-id $((ordinal + 1)) --initial-members "$(cat /etc/towpath/members)"
{{- if (.Values.restore).file }}
{{ include "towpath.restoreScript" .Values.restore }}
{{- end }}
export TOWPATH_MEMBERS_FILE=/etc/towpath/members
# Listen for peers on the interfaces that the image chooses for gRPC.
exec towpath-control-plane --peer-address "${TOWPATH_GRPC_ADDRESS%:*}:7084" --advertised-host "$pod.{{ include "towpath.domain" . }}" "$@"
{{- end }}

{{/*
Always the first three pods, so that `nodes.replicas` restarts no worker and changes no sink's `group.instance.id`. Every
majority of one, three or five nodes includes one of them, and that node names the leader.
*/}}
{{- define "towpath.endpoints" -}}
{{- $endpoints := list }}
{{- range until 3 }}
{{- $endpoints = append $endpoints (printf "%s-node-%d.%s:7083" $.Release.Name . (include "towpath.domain" $)) }}
{{- end }}
{{- join "," $endpoints }}
{{- end }}

{{/* Takes (list $ PROTOCOL), where PROTOCOL is "plain" or "tls". */}}
{{- define "towpath.workerFile" -}}
{{- $protocol := last . }}
{{- with first . }}
{{- $keys := dict
  "bootstrap.servers" (required "set `bootstrapServers` to Kafka's brokers" .Values.bootstrapServers)
  "group.id" .Release.Name
  "control.plane.endpoints" (include "towpath.endpoints" .)
  "worker.admin.listener" "[::]:8084"
  "plugin.path" "/usr/share/towpath/plugins" }}
{{- if .Values.workers.secrets }}
{{- $keys = merge $keys (dict
  "config.providers" "dir"
  "config.providers.dir.class" "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
  "config.providers.dir.param.allowed.paths" "/etc/secrets") }}
{{- end }}
{{- if eq $protocol "tls" }}
{{- $keys = merge $keys (dict
  "control.plane.ssl.keystore.location" "/etc/towpath-security/cert.pem"
  "control.plane.ssl.truststore.location" "/etc/towpath-security/ca.pem"
  "control.plane.ssl.crl.location" "/etc/towpath-security/crl.pem") }}
{{- end }}
{{- /* As in Kafka Connect, the clients of connectors do not inherit the worker's own settings. */}}
{{- range $key, $value := include "towpath.kafkaClient" . | fromYaml }}
{{- range list "" "admin." "consumer." "producer." }}
{{- $_ := set $keys (print . $key) $value }}
{{- end }}
{{- end }}
{{- $keys = mergeOverwrite $keys .Values.workers.config }}
{{- /* Offsets in Kafka are newer than a backup's, so sources do not go back after a restore. */}}
{{- if hasKey .Values.workers.config "offset.storage.topic" }}
{{- if not (get $keys "offset.storage.topic") }}
{{- $_ := unset $keys "offset.storage.topic" }}
{{- end }}
{{- else }}
{{- $keys = merge $keys (dict
  "offset.storage.topic" (printf "%v.%s.offsets" (get $keys "group.id") .Release.Namespace)
  "offset.storage.replication.factor" -1) }}
{{- end }}
{{- /* Added last, so that a `config.providers` in `workers.config` does not remove them. */}}
{{- if (.Values.workers.kubernetesProviders).enabled }}
{{- $_ := set $keys "config.providers" (list (get $keys "config.providers") "secrets,configmaps" | compact | join ",") }}
{{- $keys = merge $keys (dict
  "config.providers.secrets.class" "io.strimzi.kafka.KubernetesSecretConfigProvider"
  "config.providers.configmaps.class" "io.strimzi.kafka.KubernetesConfigMapConfigProvider") }}
{{- end }}
{{- if include "towpath.kafkaSecrets" . }}
{{- $keys = mergeOverwrite $keys (dict
  "config.providers" (list (get $keys "config.providers") "kafka-login" | compact | join ",")
  "config.providers.kafka-login.class" "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
  "config.providers.kafka-login.param.allowed.paths" "/etc/towpath-kafka") }}
{{- end }}
{{- /* JSON escapes as a properties file does, and writes large numbers without an exponent. */}}
{{- range $key, $value := $keys }}
{{ $key }}={{ toRawJson $value | trimPrefix "\"" | trimSuffix "\"" }}
{{- end }}
{{- end }}
{{- end }}
