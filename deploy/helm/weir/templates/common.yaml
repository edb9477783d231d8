apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name | quote }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
---
{{- /* The connection settings of `weir`, for the hook and for `kubectl exec`. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
data:
  WEIR_JOBMANAGER: {{ include "weir.jobManagers" (dict "root" . "port" 6123) }}
  WEIR_STORE: {{ .Release.Name }}-store:6124
  WEIR_CA: /security/ca.pem
{{- if .Values.snapshots.volume.enabled }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-snapshots
  annotations: {helm.sh/resource-policy: keep}
spec:
  {{- include "weir.claim" (dict "mode" "ReadWriteMany" "storage" .Values.snapshots.volume) | nindent 2 }}
{{- end }}
