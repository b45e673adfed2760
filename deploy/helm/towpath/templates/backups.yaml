{{- if (.Values.backups).schedule }}
{{- if gt (len .Release.Name) 45 }}
{{- fail "the release's name is too long for the backups' CronJob: use at most 45 characters, or remove `backups.schedule`" }}
{{- end }}
{{- $backup := list . "backup" }}
{{- $own := .Values.backups }}
{{- $hasTls := eq (include "towpath.security" . | fromYaml).clients "tls" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
spec:
  schedule: {{ quote $own.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job whose pod cannot be scheduled would otherwise block all later backups.
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels: {{- include "towpath.podLabels" $backup | nindent 12 }}
          annotations: {{ $own.podAnnotations | default dict | toJson }}
        spec:
          {{- include "towpath.pod" $backup | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "towpath.container" $backup | nindent 14 }}
              command:
                - sh
                - -ec
                - | {{- include "towpath.backupScript" . | nindent 18 }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                - { name: backups, mountPath: /backups }
                {{- if $hasTls }}
                - { name: security, mountPath: /etc/towpath-security, readOnly: true }
                {{- end }}
          volumes:
            - { name: tmp, emptyDir: {} }
            - name: backups
              persistentVolumeClaim:
                claimName: {{ required "set `backups.claim` to an existing PersistentVolumeClaim" $own.claim | quote }}
            {{- if $hasTls }}
            - {{ include "towpath.tlsVolume" $backup }}
            {{- end }}
{{- end }}
