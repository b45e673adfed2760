{{- range list "node" (include "towpath.hasWorkers" . | empty | ternary "" "worker") | compact }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "towpath.labels" (list $ .) | nindent 6 }}
{{- end }}
