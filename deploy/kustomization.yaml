# The cluster of kubernetes.yaml with its snapshots in a bucket, so that it needs no ReadWriteMany volume. Create the
# namespace and the certificates as docs/operations/kubernetes.md describes, and then run:
#
#   kubectl create secret generic -n weir weir-bucket --from-literal=WEIR_SNAPSHOTS=s3://BUCKET/weir \
#       --from-literal=AWS_REGION=… --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
#   kubectl apply -n weir -k deploy
#
# Every key of the secret becomes an environment variable of the JobManagers and TaskManagers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [kubernetes.yaml]
patches:
  - patch: |
      apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: weir-snapshots}
      $patch: delete
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: weir-jobmanager}
      spec:
        template:
          spec:
            containers:
              - name: jobmanager
                envFrom: [{configMapRef: {name: weir}}, {secretRef: {name: weir-bucket}}]
                env:
                  - {name: WEIR_JOBMANAGER_SNAPSHOTS__CHECKPOINT_DIR, value: "$(WEIR_SNAPSHOTS)/checkpoints"}
                  - {name: WEIR_JOBMANAGER_SNAPSHOTS__SAVEPOINT_DIR, value: "$(WEIR_SNAPSHOTS)/savepoints"}
                volumeMounts: [{mountPath: /var/lib/weir/snapshots, $patch: delete}]
            volumes: [{name: snapshots, $patch: delete}]
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: weir-taskmanager}
      spec:
        template:
          spec:
            containers:
              - name: taskmanager
                envFrom: [{secretRef: {name: weir-bucket}}]
                volumeMounts: [{mountPath: /var/lib/weir/snapshots, $patch: delete}]
            volumes: [{name: snapshots, $patch: delete}]
