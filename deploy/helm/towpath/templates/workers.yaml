{{- if include "towpath.hasWorkers" . }}
{{- $worker := list . "worker" }}
{{- $security := include "towpath.security" . | fromYaml }}
{{- $hasTls := eq $security.clients "tls" }}
{{- $file := include "towpath.workerFile" (list . $security.clients) }}
{{- /* In earlier charts, `worker.properties` was also the file of workers with a `security.workerSecret`. */}}
{{- $defaultProtocol := and .Values.security.workerSecret (eq $security.nodes "tls") | empty | ternary "plain" "tls" }}
{{- $kafkaSecrets := include "towpath.kafkaSecrets" . }}
# A Secret, because the worker configuration may hold passwords. It has a file for pods with certificates and one for pods
# without, because either may restart while the release moves to TLS.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-worker
stringData:
  worker.properties: | {{- include "towpath.workerFile" (list . $defaultProtocol) | trim | nindent 4 }}
  worker-tls.properties: | {{- include "towpath.workerFile" (list . "tls") | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-worker
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.workers.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: {{- include "towpath.labels" $worker | nindent 6 }}
  template:
    metadata:
      labels: {{- include "towpath.podLabels" $worker | nindent 8 }}
      {{- /* Workers read their configuration once, so a change has to replace them. */}}
      {{- $annotations := dict "checksum/config" (sha256sum $file) "prometheus.io/scrape" "true" "prometheus.io/port" "8084" }}
      annotations: {{- mergeOverwrite $annotations (.Values.workers.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "towpath.pod" $worker | nindent 6 }}
      {{- include "towpath.spread" $worker | nindent 6 }}
      containers:
        - name: worker
          {{- include "towpath.container" $worker | nindent 10 }}
          {{- include "towpath.restartProbes" . | nindent 10 }}
          command: [towpath-worker, /etc/towpath/{{ ternary "worker-tls" "worker" $hasTls }}.properties]
          ports:
            - { name: http, containerPort: 8084 }
          readinessProbe:
            httpGet: { path: /health, port: http, scheme: HTTP }
            timeoutSeconds: 5
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /etc/towpath, readOnly: true }
            {{- if $hasTls }}
            - { name: security, mountPath: /etc/towpath-security, readOnly: true }
            {{- end }}
            {{- if $kafkaSecrets }}
            - { name: kafka-login, mountPath: /etc/towpath-kafka, readOnly: true }
            {{- end }}
            {{- range $index, $name := .Values.workers.secrets }}
            - { name: secret-{{ $index }}, mountPath: {{ print "/etc/secrets/" $name | quote }}, readOnly: true }
            {{- end }}
            {{- range .Values.workers.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: config, secret: { secretName: {{ .Release.Name }}-worker } }
        {{- if $hasTls }}
        - {{ include "towpath.tlsVolume" $worker }}
        {{- end }}
        {{- with $kafkaSecrets }}
        - { name: kafka-login, projected: { sources: {{ fromYamlArray . | toJson }} } }
        {{- end }}
        {{- range $index, $name := .Values.workers.secrets }}
        - { name: secret-{{ $index }}, secret: { secretName: {{ quote $name }} } }
        {{- end }}
        {{- range .Values.workers.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
