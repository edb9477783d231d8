{{- $values := .Values.apply }}
{{- $hook := dict "root" . "component" "apply" "values" $values }}
{{- $name := include "weir.name" $hook }}
{{- if $values.enabled }}
{{- with $values.files }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "weir.metadata" $hook | nindent 2 }}
data:
  {{- toYaml . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "weir.metadata" $hook | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    {{- /* The job is kept until the next run, because its log shows the changes. */}}
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- /* The command is idempotent, so it can be repeated after a server has restarted. */}}
  backoffLimit: 3
  activeDeadlineSeconds: {{ int $values.timeoutSeconds }}
  template:
    metadata:
      labels:
        {{- include "weir.podLabels" $hook | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "weir.podSettings" $hook | nindent 6 }}
      initContainers:
        - name: wait
          {{- $jobManagers := include "weir.jobManagers" (dict "root" . "port" 6125) | splitList "," }}
          args: {{ concat (list "weir" "ready" "--wait" "10min" (printf "%s-store:6126" .Release.Name)) $jobManagers | toJson }}
          {{- include "weir.containerSettings" $hook | nindent 10 }}
      containers:
        - name: apply
          args:
            - weir
            - apply
            - /apply
            {{- if $values.prune }}
            - --prune
            {{- end }}
            {{- with $values.namespace }}
            - --namespace
            - {{ quote . }}
            {{- end }}
            {{- range $values.arguments }}
            - {{ quote . }}
            {{- end }}
          workingDir: /apply
          {{- include "weir.containerSettings" $hook | nindent 10 }}
          envFrom:
            - configMapRef: {name: {{ .Release.Name | quote }}}
          env:
            - name: WEIR_TOKEN
              {{- if $values.tokenSecret }}
              valueFrom: {secretKeyRef: {name: {{ quote $values.tokenSecret }}, key: token}}
              {{- else }}
              valueFrom: {secretKeyRef: {name: {{ .Release.Name }}-jobmanager, key: admin.token}}
              {{- end }}
          volumeMounts:
            - {name: apply, mountPath: /apply, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: security, mountPath: /security, readOnly: true}
      volumes:
        - {name: apply, configMap: {name: {{ $values.existingConfigMap | default $name | quote }}}}
        - {name: tmp, emptyDir: {}}
        - name: security
          secret: {secretName: {{ .Release.Name }}-jobmanager, items: [{key: ca.pem, path: ca.pem}]}
{{- end }}
