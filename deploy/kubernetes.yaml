# A cluster in Kubernetes 1.28 or later: three JobManagers, three TaskManagers and the stream store.
#
#   kubectl create namespace weir && deploy/kubernetes-secrets ./weir-security | kubectl apply -n weir -f -
#   kubectl apply -n weir -f deploy/kubernetes.yaml
#   kubectl exec -n weir -i weir-jobmanager-1 -- weir list
#
# The first command creates a CA in ./weir-security, and the secrets that the pods need. Run it again to renew the
# certificates.
#
# Before you start, push the image (docs/operations/containers.md) to your registry and set its name below. Also give
# `weir-snapshots` a storage class that supports ReadWriteMany, such as NFS or CephFS. To use a bucket instead of that
# volume, see kustomization.yaml.
apiVersion: v1
kind: ConfigMap
metadata: {name: weir}
data:
  WEIR_JOBMANAGER: weir-jobmanager-1.weir-jobmanager:6123,weir-jobmanager-2.weir-jobmanager:6123,weir-jobmanager-3.weir-jobmanager:6123
  WEIR_STORE: weir-store:6124
  WEIR_CA: /security/ca.pem
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: weir-snapshots}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 100Gi}}
---
# The servers wait for each other, so their names must resolve before they are ready.
apiVersion: v1
kind: Service
metadata: {name: weir-store}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: weir-store}
  ports: [{name: rpc, port: 6124}, {name: http, port: 6126}]
---
apiVersion: v1
kind: Service
metadata: {name: weir-jobmanager}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: weir-jobmanager}
  ports: [{name: rpc, port: 6123}, {name: http, port: 6125}]
---
apiVersion: v1
kind: Service
metadata: {name: weir-taskmanager}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: weir-taskmanager}
  ports: [{name: exchange, port: 7500}, {name: http, port: 7501}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: weir-store}
spec:
  serviceName: weir-store
  replicas: 1
  selector: {matchLabels: {app: weir-store}}
  template:
    metadata: {labels: {app: weir-store}}
    spec:
      # Allow enough time for a graceful shutdown.
      terminationGracePeriodSeconds: 40
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch,
        seccompProfile: {type: RuntimeDefault}}
      # Service links would add WEIR_* variables, which the servers read as configuration.
      enableServiceLinks: false
      containers:
        - name: store
          image: weir
          args: [weir-store]
          env:
            - {name: WEIR_STORE_RPC__ADDRESS, value: "0.0.0.0:6124"}
            - {name: WEIR_STORE_HTTP__ADDRESS, value: "0.0.0.0:6126"}
            - {name: WEIR_STORE_STORAGE__DATA_DIR, value: /var/lib/weir/store/data}
            - {name: WEIR_STORE_SECURITY__CA, value: /security/ca.pem}
            - {name: WEIR_STORE_SECURITY__CERTIFICATE, value: "/security/store.pem"}
            # Port forwarding and sidecars make remote connections appear to be local.
            - {name: WEIR_STORE_SECURITY__TRUST_LOCAL_USERS, value: "false"}
          ports: [{containerPort: 6124}, {containerPort: 6126}]
          readinessProbe: {httpGet: {path: /ready, port: 6126}, periodSeconds: 5}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: "1", memory: 1Gi}, limits: {memory: 2Gi}}
          volumeMounts: [{name: data, mountPath: /var/lib/weir/store}, {name: tmp, mountPath: /tmp}, {name: security, mountPath: /security, readOnly: true}]
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: security, secret: {secretName: weir-store, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: weir-jobmanager}
spec:
  serviceName: weir-jobmanager
  replicas: 3
  # Members of a cluster are numbered from 1, and so are their pods.
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: weir-jobmanager}}
  template:
    metadata: {labels: {app: weir-jobmanager}}
    spec:
      terminationGracePeriodSeconds: 40
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch,
        seccompProfile: {type: RuntimeDefault}}
      # Service links would add WEIR_* variables, which the servers read as configuration.
      enableServiceLinks: false
      containers:
        - name: jobmanager
          image: weir
          args: [weir-jobmanager]
          envFrom: [{configMapRef: {name: weir}}]
          env:
            - {name: WEIR_JOBMANAGER_CLUSTER__MEMBER, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - name: WEIR_JOBMANAGER_CLUSTER__MEMBERS
              value: '["1=weir-jobmanager-1.weir-jobmanager:6123", "2=weir-jobmanager-2.weir-jobmanager:6123", "3=weir-jobmanager-3.weir-jobmanager:6123"]'
            - {name: WEIR_JOBMANAGER_RPC__ADDRESS, value: "0.0.0.0:6123"}
            - {name: WEIR_JOBMANAGER_HTTP__ADDRESS, value: "0.0.0.0:6125"}
            - {name: WEIR_JOBMANAGER_STORE_ADDRESS, value: "weir-store:6124"}
            - {name: WEIR_JOBMANAGER_DATA_DIR, value: /var/lib/weir/jobmanager/data}
            - {name: WEIR_JOBMANAGER_SNAPSHOTS__CHECKPOINT_DIR, value: /var/lib/weir/snapshots/checkpoints}
            - {name: WEIR_JOBMANAGER_SNAPSHOTS__SAVEPOINT_DIR, value: /var/lib/weir/snapshots/savepoints}
            - {name: WEIR_JOBMANAGER_SECURITY__CA, value: /security/ca.pem}
            - {name: WEIR_JOBMANAGER_SECURITY__CERTIFICATE, value: "/security/$(WEIR_JOBMANAGER_CLUSTER__MEMBER).pem"}
            # Port forwarding and sidecars make remote connections appear to be local.
            - {name: WEIR_JOBMANAGER_SECURITY__TRUST_LOCAL_USERS, value: "false"}
            - {name: WEIR_JOBMANAGER_ACCESS__ADMIN_TOKEN_FILE, value: /security/admin.token}
            # For `kubectl exec … weir`, because the CLI rejects a group-readable token file.
            - {name: WEIR_TOKEN, valueFrom: {secretKeyRef: {name: weir-jobmanager, key: admin.token}}}
          ports: [{containerPort: 6123}, {containerPort: 6125}]
          readinessProbe: {httpGet: {path: /ready, port: 6125}, periodSeconds: 5}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: 500m, memory: 256Mi}, limits: {memory: 1Gi}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/weir/jobmanager}
            - {name: snapshots, mountPath: /var/lib/weir/snapshots}
            - {name: tmp, mountPath: /tmp}
            - {name: security, mountPath: /security, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: snapshots, persistentVolumeClaim: {claimName: weir-snapshots}}
        - {name: security, secret: {secretName: weir-jobmanager, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
# At most one of the three JobManagers may be unavailable at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: weir-jobmanager}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: weir-jobmanager}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: weir-taskmanager}
spec:
  serviceName: weir-taskmanager
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: weir-taskmanager}}
  template:
    metadata: {labels: {app: weir-taskmanager}}
    spec:
      terminationGracePeriodSeconds: 40
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch,
        seccompProfile: {type: RuntimeDefault}}
      # Service links would add WEIR_* variables, which the servers read as configuration.
      enableServiceLinks: false
      containers:
        - name: taskmanager
          image: weir
          args: [weir-taskmanager]
          env:
            - {name: WEIR_TASKMANAGER_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - name: WEIR_TASKMANAGER_JOBMANAGER__ADDRESSES
              value: '["weir-jobmanager-1.weir-jobmanager:6123", "weir-jobmanager-2.weir-jobmanager:6123", "weir-jobmanager-3.weir-jobmanager:6123"]'
            - {name: WEIR_TASKMANAGER_EXCHANGE__ADDRESS, value: "0.0.0.0:7500"}
            - {name: WEIR_TASKMANAGER_EXCHANGE__ADVERTISED_ADDRESS, value: "$(WEIR_TASKMANAGER_ID).weir-taskmanager:7500"}
            - {name: WEIR_TASKMANAGER_HTTP__ADDRESS, value: "0.0.0.0:7501"}
            # Use one slot per core and half of the memory; see docs/operations/sizing.md.
            - {name: WEIR_TASKMANAGER_SLOTS, value: "2"}
            - {name: WEIR_TASKMANAGER_MEMORY_BUDGET, value: 2GiB}
            - {name: WEIR_TASKMANAGER_SECURITY__CA, value: /security/ca.pem}
            - {name: WEIR_TASKMANAGER_SECURITY__CERTIFICATE, value: "/security/$(WEIR_TASKMANAGER_ID).pem"}
            # Port forwarding and sidecars make remote connections appear to be local.
            - {name: WEIR_TASKMANAGER_SECURITY__TRUST_LOCAL_USERS, value: "false"}
          ports: [{containerPort: 7500}, {containerPort: 7501}]
          readinessProbe: {httpGet: {path: /ready, port: 7501}, periodSeconds: 5}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          resources: {requests: {cpu: "2", memory: 4Gi}, limits: {memory: 4Gi}}
          volumeMounts: [{name: snapshots, mountPath: /var/lib/weir/snapshots}, {name: tmp, mountPath: /tmp}, {name: state, mountPath: /var/tmp}, {name: security, mountPath: /security, readOnly: true}]
      volumes:
        - {name: tmp, emptyDir: {}}
        # Holds state that is spilled to disk.
        - {name: state, emptyDir: {}}
        - {name: snapshots, persistentVolumeClaim: {claimName: weir-snapshots}}
        - {name: security, secret: {secretName: weir-taskmanager, defaultMode: 0440}}
