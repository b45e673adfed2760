{{- $security := include "towpath.security" . | fromYaml }}
{{- if $security.isGenerated }}
{{- $name := print .Release.Name "-certificates" }}
{{- $component := list . "certificate" }}
{{- $secrets := list }}
{{- range list "ca" "admin" "node-tls" "worker-tls" "backup-tls" "trust" }}
{{- $secrets = append $secrets (print $.Release.Name "-" .) }}
{{- end }}
{{- range $secrets }}
---
# The Deployment {{ $name }} fills this Secret. It has no `data` here, so that no upgrade or sync replaces the contents.
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
{{- end }}
{{- with .Values.security.access }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $security.accessSecret }}
data:
  access.yaml: {{ toYaml . | b64enc }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - { apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $secrets }}, verbs: [get, patch] }
  {{- with $security.accessSecret }}
  - { apiGroups: [""], resources: [secrets], resourceNames: [{{ quote . }}], verbs: [get] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: 1
  # Two pods with different arguments would undo each other's changes.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "towpath.labels" $component | nindent 6 }}
  template:
    metadata:
      labels: {{- include "towpath.podLabels" $component | nindent 8 }}
      annotations: {{ (.Values.certificates).podAnnotations | default dict | toJson }}
    spec:
      {{- include "towpath.pod" $component | nindent 6 }}
      containers:
        - name: certificates
          {{- include "towpath.container" $component | nindent 10 }}
          command:
            - towpath
            - certs
            - kubernetes
            - {{ quote .Release.Name }}
            - {{ print "--hosts=" (include "towpath.hosts" .) | quote }}
            {{- with $security.accessSecret }}
            - {{ print "--access-secret=" . | quote }}
            {{- end }}
{{- end }}
