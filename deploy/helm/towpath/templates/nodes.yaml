{{- $node := list . "node" }}
{{- $secret := .Values.security.nodeSecret }}
{{- if and (include "towpath.hasWorkers" .) (ne (empty $secret) (empty .Values.security.workerSecret)) }}
{{- fail "set both `security.nodeSecret` and `security.workerSecret`, or neither" }}
{{- end }}
{{- $restoreVolume := (.Values.restore).volume }}
{{- if and $restoreVolume (not .Values.restore.file) }}
{{- fail "`restore.volume` needs `restore.file`, the name of the backup in that volume" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-node") }}
{{- if and .spec.replicas (ne (int .spec.replicas) (int $.Values.nodes.replicas)) }}
{{- fail (printf "`nodes.replicas` cannot be changed after the first start; set it to %v" .spec.replicas) }}
{{- end }}
{{- end }}
# The script is not in the pod's template, so that replacing one node does not restart the others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-node
data:
  start: | {{- include "towpath.nodeScript" . | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-node
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.nodes.replicas }}
  # No node is ready until a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "towpath.labels" $node | nindent 6 }}
  template:
    metadata:
      labels: {{- include "towpath.podLabels" $node | nindent 8 }}
      {{- $annotations := dict
        "prometheus.io/scrape" "true"
        "prometheus.io/port" "8083"
        "prometheus.io/scheme" (empty $secret | ternary "http" "https") }}
      annotations: {{- mergeOverwrite $annotations (.Values.nodes.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "towpath.pod" $node | nindent 6 }}
      {{- include "towpath.spread" $node | nindent 6 }}
      containers:
        - name: node
          {{- include "towpath.container" $node | nindent 10 }}
          {{- include "towpath.restartProbes" . | nindent 10 }}
          command:
            - sh
            - /etc/towpath/start
            {{- if $secret }}
            - --require-tls
            - --tls-cert=/etc/towpath-security/cert.pem
            - --tls-ca=/etc/towpath-security/ca.pem
            - --tls-crl=/etc/towpath-security/crl.pem
            {{- end }}
            {{- if include "towpath.hasLogins" . }}
            - --access-file=/etc/towpath-security/access.yaml
            {{- end }}
          ports:
            - { name: http, containerPort: 8083 }
            - { name: grpc, containerPort: 7083 }
            - { name: peer, containerPort: 7084 }
          readinessProbe:
            httpGet: { path: /ready, port: http, scheme: {{ empty $secret | ternary "HTTP" "HTTPS" }} }
            timeoutSeconds: 5
            # A rollout continues only after the restarted node has kept up with the leader for a while.
            # `minReadySeconds` cannot do this: Kubernetes 1.33 and older ignore it with the Parallel policy.
            periodSeconds: 5
            successThreshold: 4
            failureThreshold: 3
          volumeMounts:
            - { name: data, mountPath: /var/lib/towpath }
            - { name: config, mountPath: /etc/towpath, readOnly: true }
            {{- if $secret }}
            - { name: security, mountPath: /etc/towpath-security, readOnly: true }
            {{- end }}
            {{- if $restoreVolume }}
            - { name: restore, mountPath: /restore, readOnly: true }
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ .Release.Name }}-node } }
        {{- if $secret }}
        - { name: security, secret: { secretName: {{ quote $secret }} } }
        {{- end }}
        {{- with $restoreVolume }}
        - {{ merge (dict "name" "restore") . | toJson }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nodes.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.nodes.storage }} }
