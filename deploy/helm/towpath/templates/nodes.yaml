{{- $node := list . "node" }}
{{- $security := include "towpath.security" . | fromYaml }}
{{- $hasTls := ne $security.nodes "plain" }}
{{- /* Kubernetes adds 11 characters to the name of a StatefulSet or a CronJob, for labels of at most 63. */}}
{{- if gt (len .Release.Name) 47 }}
{{- fail "the release's name is too long for the nodes' pods: use at most 47 characters, or 45 with backups" }}
{{- end }}
{{- include "towpath.checkSecurity" . }}
{{- include "towpath.checkUpgrade" . }}
{{- $restoreVolume := (.Values.restore).volume }}
{{- if and $restoreVolume (not .Values.restore.file) }}
{{- fail "`restore.volume` needs `restore.file`, the name of the backup in that volume" }}
{{- end }}
# Not in the pod's template, so that a change of the number of nodes restarts none.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-node
data:
  members: {{ include "towpath.members" . | quote }}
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
        "prometheus.io/scheme" (eq $security.nodes "tls" | ternary "https" "http") }}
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
            {{- if $hasTls }}
            - {{ eq $security.nodes "tls" | ternary "--require-tls" "--allow-plain-text" }}
            - --tls-cert=/etc/towpath-security/cert.pem
            - --tls-ca=/etc/towpath-security/ca.pem
            - --tls-crl=/etc/towpath-security/crl.pem
            {{- end }}
            {{- if $security.hasLogins }}
            - --access-file=/etc/towpath-security/access.yaml
            {{- end }}
          ports:
            - { name: http, containerPort: 8083 }
            - { name: grpc, containerPort: 7083 }
            - { name: peer, containerPort: 7084 }
          readinessProbe:
            httpGet: { path: /ready, port: http, scheme: {{ ternary "HTTPS" "HTTP" $hasTls }} }
            timeoutSeconds: 5
            # A rollout continues only after the restarted node has kept up with the leader for a while.
            # `minReadySeconds` cannot do this: Kubernetes 1.33 and older ignore it with the Parallel policy.
            periodSeconds: 5
            successThreshold: 4
            failureThreshold: 3
          volumeMounts:
            - { name: data, mountPath: /var/lib/towpath }
            - { name: config, mountPath: /etc/towpath, readOnly: true }
            {{- if $hasTls }}
            - { name: security, mountPath: /etc/towpath-security, readOnly: true }
            {{- end }}
            {{- if .Values.security.accessSecret }}
            - { name: access, mountPath: /etc/towpath-access, readOnly: true }
            {{- end }}
            {{- if $restoreVolume }}
            - { name: restore, mountPath: /restore, readOnly: true }
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ .Release.Name }}-node } }
        {{- if $hasTls }}
        - {{ include "towpath.tlsVolume" $node }}
        {{- end }}
        {{- with .Values.security.accessSecret }}
        - { name: access, secret: { secretName: {{ quote . }} } }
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
