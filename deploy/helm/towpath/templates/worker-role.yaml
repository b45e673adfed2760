{{- $providers := .Values.workers.kubernetesProviders | default dict }}
{{- $account := include "towpath.serviceAccountName" (list . "worker") }}
{{- if and $providers.enabled (not $account) }}
{{- fail "`workers.kubernetesProviders` needs `workers.serviceAccount.create` or `.name`, because other pods share the default account" }}
{{- end }}
{{- if or $providers.secrets $providers.configMaps }}
{{- if not $providers.enabled }}
{{- fail "the names in `workers.kubernetesProviders` need `enabled: true`" }}
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-worker
rules:
  {{- range $resource, $names := dict "secrets" $providers.secrets "configmaps" $providers.configMaps }}
  {{- /* A rule with no names would allow every object. */}}
  {{- if $names }}
  - { apiGroups: [""], resources: [{{ $resource }}], resourceNames: {{ toJson $names }}, verbs: [get] }
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-worker
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-worker }
subjects:
  - { kind: ServiceAccount, name: {{ quote $account }}, namespace: {{ quote .Release.Namespace }} }
{{- end }}
