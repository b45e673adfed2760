{{/* TLS and logins. Any value may be missing, as in _pods.tpl. */}}

{{/*
Takes $, and returns what the values mean, as a YAML map:
  nodes    what the nodes speak: "plain", "both" or "tls"
  clients  what workers and backups speak: "plain" or "tls"
*/}}
{{- define "towpath.security" -}}
{{- $own := .Values.security }}
{{- $isEnabled := ne (toString $own.enabled) "false" }}
{{- $step := ternary ($own.migrationStep | default 3 | int) 0 $isEnabled }}
nodes: {{ index (list "plain" "both" "both" "tls") $step }}
clients: {{ index (list "plain" "plain" "tls" "tls") $step }}
hasLogins: {{ and (eq $step 3) (ne (toString $own.logins) "false") }}
isGenerated: {{ and $isEnabled (empty $own.nodeSecret) }}
accessSecret: {{ $own.accessSecret | default (empty $own.access | ternary "" (print .Release.Name "-access")) | quote }}
{{- end }}

{{/* Takes (list $ COMPONENT). The Secret with that component's certificate. */}}
{{- define "towpath.tlsSecret" -}}
{{- include "towpath.ownTlsSecret" . | default (printf "%s-%s-tls" (first .).Release.Name (last .)) }}
{{- end }}

{{/* Empty unless the user has supplied the Secret. */}}
{{- define "towpath.ownTlsSecret" -}}
{{- $values := (first .).Values }}
{{- $names := dict "node" $values.security.nodeSecret "worker" $values.security.workerSecret "backup" ($values.backups).secret }}
{{- get $names (last .) | default "" }}
{{- end }}

{{/* Takes (list $ COMPONENT). A generated Secret starts empty, and `items` makes the kubelet wait for its keys. */}}
{{- define "towpath.tlsVolume" -}}
{{- $secret := dict "secretName" (include "towpath.tlsSecret" .) }}
{{- if not (include "towpath.ownTlsSecret" .) }}
{{- $keys := dict
  "node" (list "cert.pem" "ca.pem" "crl.pem" "access.yaml" "session.key")
  "worker" (list "cert.pem" "ca.pem" "crl.pem")
  "backup" (list "cert.pem" "ca.pem") }}
{{- $items := list }}
{{- range get $keys (last .) }}
{{- $items = append $items (dict "key" . "path" .) }}
{{- end }}
{{- $_ := set $secret "items" $items }}
{{- end }}
{{- dict "name" "security" "secret" $secret | toJson }}
{{- end }}

{{/* Takes $. The names in the nodes' generated certificate, separated by commas. */}}
{{- define "towpath.hosts" -}}
{{- $service := printf "%s.%s" .Release.Name .Release.Namespace }}
{{- $pods := print "*." (include "towpath.domain" .) }}
{{- $hosts := list "localhost" "127.0.0.1" "::1" .Release.Name $service
  (print $service ".svc") (print $service ".svc.cluster.local") $pods (print $pods ".cluster.local") }}
{{- concat $hosts ((.Values.certificates).hosts | default list) | uniq | join "," }}
{{- end }}

{{/* Takes $. Fails if the values contradict each other. */}}
{{- define "towpath.checkSecurity" -}}
{{- $own := .Values.security }}
{{- $security := include "towpath.security" . | fromYaml }}
{{- if and (eq $security.nodes "plain") (or $own.nodeSecret $own.workerSecret (.Values.backups).secret) }}
{{- fail "`security.enabled: false` turns TLS off; remove it, or `security.nodeSecret`, `security.workerSecret` and `backups.secret`" }}
{{- end }}
{{- if and (include "towpath.hasWorkers" .) (ne (empty $own.nodeSecret) (empty $own.workerSecret)) }}
{{- fail "set both `security.nodeSecret` and `security.workerSecret`, or neither" }}
{{- end }}
{{- if and $own.nodeSecret (.Values.backups).schedule (not .Values.backups.secret) }}
{{- fail "set `backups.secret`: with `security.nodeSecret`, backups need an admin's certificate from your CA" }}
{{- end }}
{{- if and $security.isGenerated (.Values.backups).secret }}
{{- fail "remove `backups.secret`: without `security.nodeSecret`, the nodes trust only the generated CA, and backups get a certificate from it" }}
{{- end }}
{{- if and $own.access $own.accessSecret }}
{{- fail "set `security.access` or `security.accessSecret`, not both" }}
{{- end }}
{{- if and $security.accessSecret (or (not $security.isGenerated) (eq (toString $own.logins) "false")) }}
{{- fail "`security.access` and `security.accessSecret` add to the generated access file, which is not used with `security.nodeSecret`, `security.logins: false` or `security.enabled: false`" }}
{{- end }}
{{- if and (.Values.certificates).hosts (not $security.isGenerated) }}
{{- fail "`certificates.hosts` adds to the generated certificate, which is not used with `security.nodeSecret` or `security.enabled: false`" }}
{{- end }}
{{- end }}
