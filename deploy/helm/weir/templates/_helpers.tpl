{{/*
The parts that the templates share. Those that take a dictionary expect these entries:
  root       the chart's context
  component  jobmanager, taskmanager, store or apply
  values     the component's section of the values
*/}}

{{- define "weir.name" -}}
{{ .root.Release.Name }}-{{ .component }}
{{- end }}

{{/* Selectors use only `app`, because they cannot be changed in clusters that a plain manifest has created. */}}
{{- define "weir.labels" -}}
app: {{ include "weir.name" . }}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* The chart's own labels take precedence, because selectors use them. */}}
{{- define "weir.podLabels" -}}
{{ merge (include "weir.labels" . | fromYaml) (.values.podLabels | default dict) (.root.Values.podLabels | default dict) | toYaml }}
{{- end }}

{{/* The first dictionary of a list with the entries of the second, in which an empty string removes a key. */}}
{{- define "weir.override" -}}
{{- $result := first . }}
{{- range $key, $value := last . }}
{{- $_ := set $result $key $value }}
{{- if or (kindIs "invalid" $value) (eq (toString $value) "") }}{{ $_ = unset $result $key }}{{ end }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* A fraction of a Kubernetes quantity, as a size for Weir's configuration. It takes a list of both. */}}
{{- define "weir.fractionOf" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- $bytes := mulf (first .) (regexFind "^[0-9.]+" (last .)) (get $units (regexFind "[A-Za-z]+$" (last .))) }}
{{- divf $bytes 0x1p20 | int64 }}MiB
{{- end }}

{{- define "weir.metadata" -}}
name: {{ include "weir.name" . }}
labels:
  {{- include "weir.labels" . | nindent 2 }}
{{- end }}

{{/* The comma-separated addresses of the JobManagers, at the port `port`. */}}
{{- define "weir.jobManagers" -}}
{{- $service := printf "%s-jobmanager" .root.Release.Name }}
{{- range $member := list 1 2 3 }}{{ if gt $member 1 }},{{ end }}{{ $service }}-{{ $member }}.{{ $service }}:{{ $.port }}{{ end }}
{{- end }}

{{- define "weir.podSettings" -}}
serviceAccountName: {{ .root.Release.Name | quote }}
automountServiceAccountToken: false
{{- /* Service links would add WEIR_* variables, which the servers read as configuration. */}}
enableServiceLinks: false
{{- /* The pod's init process then reaps the orphans of function workers, and no server runs as PID 1. */}}
shareProcessNamespace: true
{{- $context := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001
  "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext:
  {{- include "weir.override" (list $context .root.Values.podSecurityContext) | nindent 2 }}
{{- with .values.priorityClassName | default .root.Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- $term := dict "topologyKey" .values.topologyKey "labelSelector" (dict "matchLabels" (dict "app" (include "weir.name" .))) }}
{{- if eq (toString .values.antiAffinity) "required" }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      {{- list $term | toYaml | nindent 6 }}
{{- else if eq (toString .values.antiAffinity) "preferred" }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 6 }}
{{- end }}
{{- end }}

{{- define "weir.containerSettings" -}}
{{- $image := .root.Values.image }}
{{- $tag := .values.imageTag | default $image.tag | default .root.Chart.AppVersion }}
{{- $runsFunctions := and $image.functions (has .component (list "jobmanager" "taskmanager")) -}}
image: "{{ $image.repository }}:{{ $tag }}{{ if $runsFunctions }}-functions{{ end }}"
imagePullPolicy: {{ $image.pullPolicy }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext:
  {{- include "weir.override" (list $context .root.Values.securityContext) | nindent 2 }}
resources: {{ toJson .values.resources }}
{{- end }}

{{/* The start of a server's pod template, up to the list of its containers. */}}
{{- define "weir.serverPod" -}}
metadata:
  labels:
    {{- include "weir.podLabels" . | nindent 4 }}
  {{- with .values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- /* A graceful shutdown, which includes the draining of a TaskManager, takes at most 30 seconds. */}}
  terminationGracePeriodSeconds: 40
  {{- include "weir.podSettings" . | nindent 2 }}
{{- end }}

{{/* Liveness does not depend on other servers, so that the loss of the leader restarts no pod. */}}
{{- define "weir.probes" -}}
startupProbe: {httpGet: {path: /health, port: http}, periodSeconds: 2, timeoutSeconds: 3, failureThreshold: 300}
livenessProbe: {httpGet: {path: /health, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 5, timeoutSeconds: 3}
{{- end }}

{{/* Adds the nested settings `from` to the dictionary `into`, under keys with dots that begin with `prefix`. */}}
{{- define "weir.flatten" -}}
{{- range $key, $value := .from }}
{{- if kindIs "map" $value }}
{{- include "weir.flatten" (dict "from" $value "into" $.into "prefix" (printf "%s%s." $.prefix $key)) }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $.into (printf "%s%s" $.prefix $key) $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* A server's configuration as environment variables. Each dictionary in the list `layers` overrides the earlier ones. */}}
{{- define "weir.configuration" -}}
{{- /* Port forwarding and sidecars make remote connections appear to be local. */}}
{{- $settings := dict "security.ca" "/security/ca.pem" "security.trust_local_users" false "http.metrics_token_file" "/security/metrics.token" }}
{{- range .layers }}
{{- include "weir.flatten" (dict "from" . "into" $settings "prefix" "") }}
{{- end }}
{{- range $key, $value := $settings }}
- name: WEIR_{{ upper $.component }}_{{ $key | replace "." "__" | upper }}
  value: {{ if kindIs "string" $value }}{{ quote $value }}{{ else }}{{ toJson $value | quote }}{{ end }}
{{- end }}
{{- end }}

{{/* The next three lists have the entries that JobManagers and TaskManagers have in common. */}}
{{- define "weir.sharedEnvFrom" -}}
{{- with .Values.snapshots.credentialsSecret }}
- secretRef: {name: {{ quote . }}}
{{- end }}
{{- range .Values.envFrom }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "weir.sharedVolumeMounts" -}}
- {name: tmp, mountPath: /tmp}
- {name: security, mountPath: /security, readOnly: true}
{{- if .Values.snapshots.volume.enabled }}
- {name: snapshots, mountPath: /var/lib/weir/snapshots}
{{- end }}
{{- range .Values.volumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "weir.sharedVolumes" -}}
- {name: tmp, emptyDir: {}}
- {name: security, secret: {secretName: {{ include "weir.name" . }}, defaultMode: 0440}}
{{- if .root.Values.snapshots.volume.enabled }}
- {name: snapshots, persistentVolumeClaim: {claimName: {{ .root.Release.Name }}-snapshots}}
{{- end }}
{{- range .root.Values.volumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The specification of a claim with the access mode `mode` and the size and class in `storage`. */}}
{{- define "weir.claim" -}}
accessModes: [{{ .mode }}]
resources: {requests: {storage: {{ .storage.size }}}}
{{- with .storage.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* A headless service with the ports in `ports`. The servers wait for each other, so names resolve before pods are ready. */}}
{{- define "weir.service" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "weir.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ include "weir.name" . }}}
  ports: {{ .ports }}
{{- end }}

{{- define "weir.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "weir.metadata" . | nindent 2 }}
spec:
  maxUnavailable: {{ .values.maxUnavailable | default 1 }}
  selector: {matchLabels: {app: {{ include "weir.name" . }}}}
{{- end }}
