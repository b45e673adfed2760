{{- range list "node" (include "towpath.hasWorkers" . | empty | ternary "" "worker") | compact }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ . }}
spec:
  maxUnavailable: 1
  {{- if eq . "worker" }}
  # No worker is ready while Kafka is down, which must not block a drain. For nodes, this could evict a majority.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{- include "towpath.labels" (list $ .) | nindent 6 }}
{{- end }}
