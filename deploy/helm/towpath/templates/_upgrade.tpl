{{/*
Refuses an upgrade that cannot be rolled out, such as one whose new pods could not talk to the old ones. `lookup` finds
nothing under `helm template`, so that only `helm upgrade` is checked.
*/}}

{{/* Takes a pod's spec, and returns what it speaks, in the terms of `towpath.security`. */}}
{{- define "towpath.nodeSpeaks" -}}
{{- $flags := list }}
{{- range .containers }}
{{- $flags = concat $flags (.command | default list) }}
{{- end }}
{{- if has "--require-tls" $flags }}tls{{ else if has "--allow-plain-text" $flags }}both{{ else }}plain{{ end }}
{{- end }}

{{- define "towpath.workerSpeaks" -}}
{{- if include "towpath.mountedTlsSecret" . }}tls{{ else }}plain{{ end }}
{{- end }}

{{- define "towpath.mountedTlsSecret" -}}
{{- range .volumes }}
{{- if eq .name "security" }}{{ (.secret).secretName }}{{ end }}
{{- end }}
{{- end }}

{{/* Takes (list $ COMPONENT SPEC). Empty if a pod with that spec can talk to all new pods. */}}
{{- define "towpath.conflict" -}}
{{- $root := index . 0 }}
{{- $component := index . 1 }}
{{- $new := include "towpath.security" $root | fromYaml }}
{{- $peers := list $new.nodes }}
{{- if and (eq $component "node") (include "towpath.hasWorkers" $root) }}
{{- $peers = append $peers $new.clients }}
{{- end }}
{{- $old := include (printf "towpath.%sSpeaks" $component) (index . 2) }}
{{- if has (get (dict "plain" "tls" "tls" "plain") $old) $peers }}true{{ end }}
{{- end }}

{{/* Takes $. */}}
{{- define "towpath.checkUpgrade" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-node") }}
{{- $nodes := $installed | dig "spec" "template" "spec" dict }}
{{- if $nodes }}
{{- if lt (int .Values.nodes.replicas) (int $installed.spec.replicas) }}
{{- include "towpath.checkShrinking" (list . $nodes) }}
{{- end }}

{{- $workers := lookup "apps/v1" "Deployment" .Release.Namespace (print .Release.Name "-worker") | dig "spec" "template" "spec" dict }}
{{- $new := include "towpath.security" . | fromYaml }}

{{- if or (include "towpath.conflict" (list . "node" $nodes)) (and $workers (include "towpath.conflict" (list . "worker" $workers))) }}
{{- fail (include "towpath.migrationSteps" (list $new $nodes $workers)) }}
{{- end }}

{{- $nodesChange := ne (include "towpath.nodeSpeaks" $nodes) $new.nodes }}
{{- $workersChange := and $workers (ne (include "towpath.workerSpeaks" $workers) $new.clients) }}
{{- if or $nodesChange $workersChange }}
{{- include "towpath.checkRunningPods" . }}
{{- end }}

{{- if ne $new.nodes "plain" }}
{{- include "towpath.checkAuthority" (list . (include "towpath.mountedTlsSecret" $nodes)) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Takes (list $ NODE_SPEC). The nodes that leave wait only briefly for one that stays and is down. If that one is empty and
listed alone, it could also form a second cluster.
*/}}
{{- define "towpath.checkShrinking" -}}
{{- $root := first . }}
{{- range (last .).containers }}
{{- if and (eq .name "node") (ne .image $root.Values.image) }}
{{- fail "lower `nodes.replicas` and change `image` in separate upgrades, because the nodes that stay must run until the others have left" }}
{{- end }}
{{- end }}
{{- range until (int $root.Values.nodes.replicas) }}
{{- $name := printf "%s-node-%d" $root.Release.Name . }}
{{- $isReady := false }}
{{- range lookup "v1" "Pod" $root.Release.Namespace $name | dig "status" "conditions" list }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if not $isReady }}
{{- fail (printf "pod %s is not ready, so the cluster could lose its majority: lower `nodes.replicas` once it is ready" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list SECURITY NODE_SPEC WORKER_SPEC). */}}
{{- define "towpath.migrationSteps" -}}
{{- $nodes := include "towpath.nodeSpeaks" (index . 1) }}
{{- $workers := index . 2 }}
{{- if eq $nodes "plain" -}}
this release runs without TLS, and pods with TLS could not talk to it. Nothing has been changed.
First upgrade with --reuse-values --set image=NEW_IMAGE,security.enabled=false, where NEW_IMAGE is this chart's version.
Stop there to stay without TLS and logins. To turn them on without downtime, upgrade three more times, and let each
rollout finish (`--reuse-values --wait`):
  1. with --set security.enabled=true,security.migrationStep=1: the nodes speak both TLS and plain text
  2. with --set security.migrationStep=2: the workers use TLS; now move your own clients and workers to TLS
  3. with --set security.migrationStep=3, which is the default: the nodes require TLS and a login
{{- else if eq (first .).nodes "tls" -}}
the workers do not use TLS yet. Upgrade with --set security.migrationStep=2 first, and let the rollout finish
{{- else -}}
this release uses TLS, and pods without TLS could not talk to it. Nothing has been changed.
To turn TLS off without downtime, go back one step at a time, and let each rollout finish (`--wait`):
  security.migrationStep=2, then security.migrationStep=1, then security.enabled=false
{{- end }}
{{- end }}

{{/* Takes $. The templates may be a step ahead of the pods. A worker that is stopping has been replaced already. */}}
{{- define "towpath.checkRunningPods" -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- $component := get $labels "app.kubernetes.io/component" }}
{{- $isOurs := and (eq (get $labels "app.kubernetes.io/name") "towpath") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- $isMember := or (eq $component "node") (and (eq $component "worker") (not .metadata.deletionTimestamp)) }}
{{- $hasEnded := has (.status).phase (list "Succeeded" "Failed") }}
{{- if and $isOurs $isMember (not $hasEnded) (include "towpath.conflict" (list $ $component .spec)) }}
{{- fail (printf "the previous step of the TLS migration has not replaced pod %s yet; wait for its rollout, and upgrade again" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ OLD_SECRET). Between two Secrets of their own, users may rotate the CA as they see fit. */}}
{{- define "towpath.checkAuthority" -}}
{{- $root := first . }}
{{- $old := last . }}
{{- $new := include "towpath.tlsSecret" (list $root "node") }}
{{- if and $old (ne $old $new) (has (print $root.Release.Name "-node-tls") (list $old $new)) }}
{{- $oldCa := lookup "v1" "Secret" $root.Release.Namespace $old | dig "data" "ca.pem" "" }}
{{- $newCa := lookup "v1" "Secret" $root.Release.Namespace $new | dig "data" "ca.pem" "" }}
{{- if ne $oldCa $newCa }}
{{- fail (printf "the nodes use Secret %q, and would not trust pods with Secret %q, which has another CA. Keep `security.nodeSecret` as it was, or uninstall the release and install it again, which keeps the volumes but pauses the connectors" $old $new) }}
{{- end }}
{{- end }}
{{- end }}
