# Stores the snapshots of compose.yaml in an S3 bucket, which must exist. The volume `snapshots` is then unused.
#
#   export WEIR_SNAPSHOTS=s3://BUCKET/weir AWS_REGION=… AWS_ACCESS_KEY_ID=… AWS_SECRET_ACCESS_KEY=…
#   docker-compose -f deploy/compose.yaml -f deploy/compose.bucket.yaml up -d
#
# For a store other than Amazon's, also export AWS_ENDPOINT_URL. For Azure, use an az:// URL and the AZURE_* variables.
version: "3.9"

# A variable without a value is passed on from the shell, if it is set there.
x-credentials: &credentials
  AWS_ENDPOINT_URL:
  AWS_REGION:
  AWS_ACCESS_KEY_ID:
  AWS_SECRET_ACCESS_KEY:
  AZURE_STORAGE_ACCOUNT_NAME:
  AZURE_STORAGE_ACCOUNT_KEY:

x-jobmanager: &jobmanager
  environment:
    <<: *credentials
    WEIR_JOBMANAGER_SNAPSHOTS__CHECKPOINT_DIR: ${WEIR_SNAPSHOTS:?set it to a URL in a bucket}/checkpoints
    WEIR_JOBMANAGER_SNAPSHOTS__SAVEPOINT_DIR: ${WEIR_SNAPSHOTS}/savepoints

services:
  jobmanager-1: *jobmanager
  jobmanager-2: *jobmanager
  jobmanager-3: *jobmanager
  taskmanager-1: {environment: *credentials}
  taskmanager-2: {environment: *credentials}
  taskmanager-3: {environment: *credentials}
  weir: {environment: *credentials}
