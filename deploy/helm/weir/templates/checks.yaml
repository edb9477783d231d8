{{- /* The rules that involve several values. They are here because the schema's messages could not name a remedy. */}}
{{- if gt (len .Release.Name) 40 }}
{{- fail "The release's name is too long for the labels of its pods. Use at most 40 characters." }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" .Release.Name) }}
{{- fail "The release's name is not valid for its services. Begin it with a letter, and use no dots." }}
{{- end }}
{{- if eq (empty .Values.snapshots.url) (not .Values.snapshots.volume.enabled) }}
{{- fail "Snapshots need exactly one location. Set either snapshots.url or snapshots.volume.enabled." }}
{{- end }}
{{- with .Values.taskManager.autoscaling }}
{{- if gt (int .minReplicas) (int .maxReplicas) }}
{{- fail "taskManager.autoscaling.minReplicas exceeds maxReplicas. Raise maxReplicas." }}
{{- end }}
{{- if and (eq .mode "keda") (not .prometheusUrl) }}
{{- fail "KEDA needs a Prometheus server. Set taskManager.autoscaling.prometheusUrl." }}
{{- end }}
{{- if and (ne .mode "none") $.Values.taskManager.individualCertificates }}
{{- fail "Autoscaling needs the shared certificate. Unset taskManager.individualCertificates." }}
{{- end }}
{{- end }}
{{- if and .Values.apply.enabled (eq (empty .Values.apply.files) (empty .Values.apply.existingConfigMap)) }}
{{- fail "The hook needs exactly one directory. Set either apply.files or apply.existingConfigMap." }}
{{- end }}
