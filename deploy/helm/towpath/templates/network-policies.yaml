{{- if .Values.networkPolicy.enabled }}
{{- $nodes := dict "matchLabels" (include "towpath.labels" (list . "node") | fromYaml) | toJson }}
{{- $workers := dict "matchLabels" (include "towpath.labels" (list . "worker") | fromYaml) | toJson }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-node
spec:
  podSelector: {{ $nodes }}
  policyTypes: [Ingress]
  ingress:
    - from: [{ podSelector: {{ $nodes }} }]
    - from: [{ podSelector: {{ $workers }} }]
      ports: [{ port: 7083 }]
    {{- with .Values.networkPolicy.workers }}
    - from: {{ toJson . }}
      ports: [{ port: 7083 }]
    {{- end }}
    {{- if (.Values.backups).schedule }}
    - from: [{ podSelector: {{ dict "matchLabels" (include "towpath.labels" (list . "backup") | fromYaml) | toJson }} }]
      ports: [{ port: 7083 }]
    {{- end }}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{ port: 8083 }, { port: 7083 }]
    {{- end }}
{{- if include "towpath.hasWorkers" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-worker
spec:
  podSelector: {{ $workers }}
  policyTypes: [Ingress]
  ingress:
    # Nodes probe the ports of a worker that they have lost.
    - from: [{ podSelector: {{ $nodes }} }]
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{ port: 8084 }]
    {{- end }}
{{- end }}
{{- end }}
