{{- $server := dict "root" . "component" "jobmanager" "values" .Values.jobManager }}
{{- $name := include "weir.name" $server }}
{{- $members := list }}
{{- range $index, $address := include "weir.jobManagers" (dict "root" . "port" 6123) | splitList "," }}
{{- $members = append $members (printf "%d=%s" (add1 $index) $address) }}
{{- end }}
{{- $snapshots := .Values.snapshots.url | default "/var/lib/weir/snapshots" | trimSuffix "/" }}
{{- $quarter := include "weir.fractionOf" (list 0.25 .Values.jobManager.storage.size) }}
{{- $config := dict
  "cluster.member" "$(POD_INDEX)"
  "cluster.members" $members
  "rpc.address" "0.0.0.0:6123"
  "http.address" "0.0.0.0:6125"
  "postgres.address" "0.0.0.0:6132"
  "materialized_tables.memory_bytes_max" (.Values.jobManager.queryMemory | default "1GiB")
  "materialized_tables.history_bytes_max" $quarter
  "materialized_tables.spill_bytes_max" $quarter
  "store_address" (printf "%s-store:6124" .Release.Name)
  "data_dir" "/var/lib/weir/jobmanager/data"
  "snapshots.checkpoint_dir" (printf "%s/checkpoints" $snapshots)
  "snapshots.savepoint_dir" (printf "%s/savepoints" $snapshots)
  "security.certificate" "/security/$(POD_INDEX).pem"
  "access.admin_token_file" "/security/admin.token" -}}
{{ include "weir.service" (set $server "ports" "[{name: rpc, port: 6123}, {name: http, port: 6125}, {name: postgres, port: 6132}]") }}
---
{{ include "weir.disruptionBudget" $server }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "weir.metadata" $server | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: 3
  {{- /* Members of a cluster are numbered from 1, and so are their pods. */}}
  ordinals: {start: 1}
  {{- /* No member is ready before a majority has started. */}}
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    {{- include "weir.serverPod" $server | nindent 4 }}
      containers:
        - name: jobmanager
          args: [weir-jobmanager]
          {{- include "weir.containerSettings" $server | nindent 10 }}
          envFrom:
            - configMapRef: {name: {{ .Release.Name | quote }}}
            {{- with include "weir.sharedEnvFrom" . | trim }}{{ nindent 12 . }}{{ end }}
          env:
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            {{- /* This is for `kubectl exec`, because the CLI rejects a token file that its group can read. */}}
            - name: WEIR_TOKEN
              valueFrom: {secretKeyRef: {name: {{ $name }}, key: admin.token}}
            {{- $layers := list $config .Values.config .Values.jobManager.config }}
            {{- include "weir.configuration" (set $server "layers" $layers) | trim | nindent 12 }}
          ports: [{name: rpc, containerPort: 6123}, {name: http, containerPort: 6125}, {name: postgres, containerPort: 6132}]
          {{- include "weir.probes" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/weir/jobmanager}
            {{- include "weir.sharedVolumeMounts" . | nindent 12 }}
      volumes:
        {{- include "weir.sharedVolumes" $server | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "weir.claim" (dict "mode" "ReadWriteOnce" "storage" .Values.jobManager.storage) | nindent 8 }}
