{{/*
What the chart's pods share. Each template takes (list $ COMPONENT), where COMPONENT is "node", "worker", "backup" or
"certificate".
Any value may be missing, because `helm upgrade --reuse-values` does not add the defaults of a newer chart.
*/}}

{{/* Takes $. Empty if the release has only the control plane. */}}
{{- define "towpath.hasWorkers" -}}
{{- if ne (toString .Values.workers.enabled) "false" }}true{{ end }}
{{- end }}

{{/* The component's values, as JSON. The pod that issues certificates runs wherever a node may. */}}
{{- define "towpath.values" -}}
{{- $values := (first .).Values }}
{{- $own := get $values (print (last .) "s") | default dict }}
{{- if eq (last .) "certificate" }}
{{- $account := dict "name" (print (first .).Release.Name "-certificates") "mountToken" true }}
{{- /* A ResourceQuota may require limits. */}}
{{- $resources := merge (dict "requests" (dict "cpu" "5m" "memory" "32Mi")) (pick ($values.nodes.resources | default dict) "limits") }}
{{- $own = merge (dict "serviceAccount" $account "resources" ($own.resources | default $resources))
  (omit $own "resources") (pick $values.nodes "nodeSelector" "tolerations") }}
{{- end }}
{{- toJson $own }}
{{- end }}

{{- define "towpath.labels" -}}
app.kubernetes.io/name: towpath
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Selectors are immutable, so they never include `podLabels`. */}}
{{- define "towpath.podLabels" -}}
{{- $labels := include "towpath.labels" . }}
{{- $labels }}
{{- range $key, $value := (include "towpath.values" . | fromJson).podLabels }}
{{- if hasKey (fromYaml $labels) $key }}
{{- fail (printf "remove `%s` from `podLabels`: the chart selects its pods by that label" $key) }}
{{- end }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "towpath.serviceAccountName" -}}
{{- with (include "towpath.values" . | fromJson).serviceAccount }}
{{- .name | default (empty .create | ternary "" (print (first $).Release.Name "-" (last $))) }}
{{- end }}
{{- end }}

{{- define "towpath.pod" -}}
{{- $values := (first .).Values }}
{{- $own := include "towpath.values" . | fromJson -}}
automountServiceAccountToken: {{ or ($own.serviceAccount).mountToken ($own.kubernetesProviders).enabled | default false }}
{{- with include "towpath.serviceAccountName" . }}
serviceAccountName: {{ quote . }}
{{- end }}
# Kubernetes would add variables that begin with TOWPATH_, as settings do.
enableServiceLinks: false
{{- if eq (last .) "node" }}
# After SIGTERM, a node keeps running for as long as the majority needs it.
terminationGracePeriodSeconds: 86400
{{- else }}
terminationGracePeriodSeconds: 60
{{- end }}
imagePullSecrets: {{ toJson $values.imagePullSecrets }}
nodeSelector: {{ toJson $own.nodeSelector }}
tolerations: {{ toJson $own.tolerations }}
securityContext:
  runAsNonRoot: true
  {{- if not $values.openshift }}
  fsGroup: 999
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "towpath.spread" -}}
{{- $selector := dict "matchLabels" (include "towpath.labels" . | fromYaml) | toJson -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {{ $selector }}
  {{- /* Off by default: the scheduler does not spread over hosts that lack the label of any constraint. */}}
  {{- with (include "towpath.values" . | fromJson).zoneSpread }}
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: {{ eq . "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector: {{ $selector }}
  {{- end }}
{{- end }}

{{- define "towpath.container" -}}
{{- $values := (first .).Values }}
{{- $own := include "towpath.values" . | fromJson -}}
image: {{ required "set `image` to the image that you built and pushed" $values.image | quote }}
env: {{ toJson $own.env }}
resources: {{ toJson $own.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{- define "towpath.restartProbes" -}}
# Not the readiness check: it fails while Kafka or the majority is down, and a restart would not help.
# A process that fails them is killed after their own grace period, because a node's pod has a very long one.
startupProbe: { tcpSocket: { port: http }, periodSeconds: 2, failureThreshold: 150, terminationGracePeriodSeconds: 60 }
livenessProbe: { tcpSocket: { port: http }, terminationGracePeriodSeconds: 60 }
{{- end }}
