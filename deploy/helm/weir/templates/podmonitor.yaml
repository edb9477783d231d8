{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name | quote }}
  {{- with .Values.podMonitor.labels }}
  labels: {{ toJson . }}
  {{- end }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: weir, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      scheme: https
      interval: {{ .Values.podMonitor.interval }}
      tlsConfig:
        ca: {secret: {name: {{ .Release.Name }}-metrics, key: ca.pem}}
        {{- /* Every certificate has this name, whereas the addresses of pods are not known in advance. */}}
        serverName: localhost
      authorization:
        credentials: {name: {{ .Release.Name }}-metrics, key: metrics.token}
      relabelings:
        {{- /* The alert rules expect this job name. */}}
        - {action: replace, targetLabel: job, replacement: weir}
        - {action: replace, targetLabel: weir_cluster, replacement: {{ .Release.Name | quote }}}
{{- end }}
