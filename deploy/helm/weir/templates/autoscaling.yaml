{{- /* The metric is a number of pods, so an average of 1 per pod makes the number of pods equal to it. */}}
{{- $server := dict "root" . "component" "taskmanager" }}
{{- $name := include "weir.name" $server }}
{{- with .Values.taskManager.autoscaling }}
{{- if eq .mode "hpa" }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "weir.metadata" $server | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $name }}}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    - type: External
      external:
        metric:
          name: weir_taskmanagers_wanted
          selector: {matchLabels: {weir_cluster: {{ $.Release.Name | quote }}}}
        target: {type: AverageValue, averageValue: "1"}
  behavior:
    scaleDown: {stabilizationWindowSeconds: {{ .scaleDownSeconds }}}
{{- else if eq .mode "keda" }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  {{- include "weir.metadata" $server | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $name }}}
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown: {stabilizationWindowSeconds: {{ .scaleDownSeconds }}}
  triggers:
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: {{ quote .prometheusUrl }}
        query: max(weir_taskmanagers_wanted{namespace="{{ $.Release.Namespace }}", weir_cluster="{{ $.Release.Name }}"})
        threshold: "1"
        {{- /* The metric is missing while there is no leader, which must not count as zero. */}}
        ignoreNullValues: "false"
{{- end }}
{{- end }}
