{{- if .Values.autoscaling.enabled }}
{{- if not (include "towpath.hasWorkers" .) }}
{{- fail "`autoscaling.enabled` needs `workers.enabled`" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .Release.Name }}-worker
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ .Release.Name }}-worker }
  minReplicas: {{ .Values.workers.replicas }}
  maxReplicas: {{ .Values.autoscaling.maxReplicas }}
  metrics:
    - type: External
      external:
        metric:
          name: towpath_task_lag_records
          selector:
            matchLabels: {{ dict .Values.autoscaling.releaseLabel .Release.Name | toJson }}
        target: { type: AverageValue, averageValue: {{ int .Values.autoscaling.lagPerWorker | quote }} }
  behavior:
    # No lag may mean that the workers only just keep up, so remove them slowly.
    scaleDown:
      policies: [{ type: Pods, value: 1, periodSeconds: 300 }]
{{- end }}
