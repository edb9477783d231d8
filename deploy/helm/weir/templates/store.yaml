{{- $server := dict "root" . "component" "store" "values" .Values.store }}
{{- $name := include "weir.name" $server }}
{{- $config := dict
  "rpc.address" "0.0.0.0:6124"
  "http.address" "0.0.0.0:6126"
  "storage.data_dir" "/var/lib/weir/store/data"
  "security.certificate" "/security/store.pem" -}}
{{ include "weir.service" (set $server "ports" "[{name: rpc, port: 6124}, {name: http, port: 6126}]") }}
---
{{- /* The store has no disruption budget, because that of a single pod would block the draining of its node. */}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "weir.metadata" $server | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: 1
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    {{- include "weir.serverPod" $server | nindent 4 }}
      containers:
        - name: store
          args: [weir-store]
          {{- include "weir.containerSettings" $server | nindent 10 }}
          env:
            {{- include "weir.configuration" (set $server "layers" (list $config .Values.store.config)) | trim | nindent 12 }}
          ports: [{name: rpc, containerPort: 6124}, {name: http, containerPort: 6126}]
          {{- include "weir.probes" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/weir/store}
            - {name: tmp, mountPath: /tmp}
            - {name: security, mountPath: /security, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: security, secret: {secretName: {{ $name }}, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "weir.claim" (dict "mode" "ReadWriteOnce" "storage" .Values.store.storage) | nindent 8 }}
