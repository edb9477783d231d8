{{- $values := .Values.taskManager }}
{{- $server := dict "root" . "component" "taskmanager" "values" $values }}
{{- $name := include "weir.name" $server }}
{{- $config := dict
  "id" "$(POD_NAME)"
  "jobmanager.addresses" (include "weir.jobManagers" (dict "root" . "port" 6123) | splitList ",")
  "exchange.address" "0.0.0.0:7500"
  "exchange.advertised_address" (printf "$(POD_NAME).%s:7500" $name)
  "http.address" "0.0.0.0:7501"
  "slots" $values.slots
  "memory_budget" $values.memoryBudget
  "drain_timeout" (printf "%ds" (int $values.drainSeconds))
  "security.certificate" (ternary "/security/$(POD_NAME).pem" "/security/taskmanagers.pem" $values.individualCertificates) }}
{{- $spill := $values.spill | default dict }}
{{- with $spill.size }}
{{- $_ := set $config "state.disk_budget" (include "weir.fractionOf" (list 0.9 .)) }}
{{- end -}}
{{ include "weir.service" (set $server "ports" "[{name: exchange, port: 7500}, {name: http, port: 7501}]") }}
---
{{ include "weir.disruptionBudget" $server }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "weir.metadata" $server | nindent 2 }}
spec:
  serviceName: {{ $name }}
  {{- if eq $values.autoscaling.mode "none" }}
  replicas: {{ $values.replicas }}
  {{- else }}
  {{- /* An upgrade keeps the current number. If it removed the field, Kubernetes would scale down to one pod. */}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  replicas: {{ .spec.replicas }}
  {{- end }}
  {{- end }}
  podManagementPolicy: Parallel
  {{- /* In a rolling update, this lets the moved jobs restart before the next pod is drained. */}}
  minReadySeconds: 15
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    {{- include "weir.serverPod" $server | nindent 4 }}
      containers:
        - name: taskmanager
          args: [weir-taskmanager]
          {{- include "weir.containerSettings" $server | nindent 10 }}
          {{- with include "weir.sharedEnvFrom" . | trim }}
          envFrom:
            {{- nindent 12 . }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- $layers := list $config .Values.config $values.config }}
            {{- include "weir.configuration" (set $server "layers" $layers) | trim | nindent 12 }}
          ports: [{name: exchange, containerPort: 7500}, {name: http, containerPort: 7501}]
          {{- include "weir.probes" . | nindent 10 }}
          volumeMounts:
            {{- /* State is spilled to this directory. */}}
            - {name: state, mountPath: /var/tmp}
            {{- include "weir.sharedVolumeMounts" . | nindent 12 }}
      volumes:
        - name: state
          {{- if $spill.volume }}
          {{- toYaml $spill.volume | nindent 10 }}
          {{- else if $spill.size }}
          ephemeral:
            volumeClaimTemplate:
              spec:
                {{- include "weir.claim" (dict "mode" "ReadWriteOnce" "storage" $spill) | nindent 16 }}
          {{- else }}
          emptyDir: {}
          {{- end }}
        {{- include "weir.sharedVolumes" $server | nindent 8 }}
