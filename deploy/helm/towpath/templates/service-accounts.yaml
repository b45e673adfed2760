{{- range $component := list "node" "worker" "backup" }}
{{- $account := (get $.Values (print $component "s") | default dict).serviceAccount }}
{{- if ($account).create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "towpath.serviceAccountName" (list $ $component) | quote }}
  annotations: {{ $account.annotations | default dict | toJson }}
{{- else if ($account).annotations }}
{{- fail (printf "`%ss.serviceAccount.annotations` needs `create: true`; annotate an existing account yourself" $component) }}
{{- end }}
{{- end }}
