# A cluster of three JobManagers, three TaskManagers and the stream store, each in its own container. The servers use
# TLS, and each can read only its own certificate. Build the image first; see docs/operations/containers.md.
#
#   docker-compose -f deploy/compose.yaml up -d
#   docker-compose -f deploy/compose.yaml run --rm weir list
version: "3.9"

x-host: &host
  image: weir
  restart: unless-stopped
  # Use Docker's init process to forward signals. A server that runs as PID 1 would miss signals that arrive before it
  # has installed its handlers.
  init: true
  # Allow enough time for a graceful shutdown.
  stop_grace_period: 40s
  read_only: true
  tmpfs: /tmp
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging: {options: {max-size: 32m, max-file: "3"}}

x-health: &health
  interval: 5s
  timeout: 3s
  retries: 3
  start_period: 10s

x-certified: &certified
  certificates: {condition: service_completed_successfully}

x-jobmanager: &jobmanager
  <<: *host
  command: [weir-jobmanager]
  depends_on: {<<: *certified, store: {condition: service_started}}
  healthcheck: {<<: *health, test: [CMD, weir, ready, "127.0.0.1:6125"]}

x-jobmanager-environment: &jobmanager-environment
  WEIR_JOBMANAGER_CLUSTER__MEMBERS: '["1=jobmanager-1:6123", "2=jobmanager-2:6123", "3=jobmanager-3:6123"]'
  WEIR_JOBMANAGER_RPC__ADDRESS: 0.0.0.0:6123
  WEIR_JOBMANAGER_HTTP__ADDRESS: 0.0.0.0:6125
  WEIR_JOBMANAGER_POSTGRES__ADDRESS: 0.0.0.0:6132
  WEIR_JOBMANAGER_STORE_ADDRESS: store:6124
  WEIR_JOBMANAGER_DATA_DIR: /var/lib/weir/jobmanager
  WEIR_JOBMANAGER_SECURITY__CA: /security/ca.pem
  WEIR_JOBMANAGER_SECURITY__CERTIFICATE: /security/node.pem
  WEIR_JOBMANAGER_ACCESS__ADMIN_TOKEN_FILE: /security/admin.token
  # All JobManagers and TaskManagers reach snapshots under the same path.
  WEIR_JOBMANAGER_SNAPSHOTS__CHECKPOINT_DIR: /var/lib/weir/snapshots/checkpoints
  WEIR_JOBMANAGER_SNAPSHOTS__SAVEPOINT_DIR: /var/lib/weir/snapshots/savepoints

x-taskmanager: &taskmanager
  <<: *host
  command: [weir-taskmanager]
  depends_on:
    <<: *certified
    jobmanager-1: {condition: service_started}
    jobmanager-2: {condition: service_started}
    jobmanager-3: {condition: service_started}
  healthcheck: {<<: *health, test: [CMD, weir, ready, "127.0.0.1:7501"]}

x-taskmanager-environment: &taskmanager-environment
  WEIR_TASKMANAGER_JOBMANAGER__ADDRESSES: '["jobmanager-1:6123", "jobmanager-2:6123", "jobmanager-3:6123"]'
  WEIR_TASKMANAGER_EXCHANGE__ADDRESS: 0.0.0.0:7500
  WEIR_TASKMANAGER_HTTP__ADDRESS: 0.0.0.0:7501
  WEIR_TASKMANAGER_SLOTS: 2
  WEIR_TASKMANAGER_STATE__DIRECTORY: /var/lib/weir/state
  WEIR_TASKMANAGER_SECURITY__CA: /security/ca.pem
  WEIR_TASKMANAGER_SECURITY__CERTIFICATE: /security/node.pem

services:
  # Creates the CA and the admin token on its first run, and issues new certificates on every run. To renew them, run
  # `docker-compose up certificates`.
  certificates:
    image: weir
    command: >-
      weir certificates /var/lib/weir/security store jobmanager/1 jobmanager/2 jobmanager/3
      taskmanager/taskmanager-1 taskmanager/taskmanager-2 taskmanager/taskmanager-3
    # Root is needed to write to new volumes and to make the servers' user the owner of the files.
    user: "0"
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_OVERRIDE]
    read_only: true
    network_mode: none
    volumes:
      - security:/var/lib/weir/security
      - store-security:/var/lib/weir/security/store
      - jobmanager-1-security:/var/lib/weir/security/jobmanager-1
      - jobmanager-2-security:/var/lib/weir/security/jobmanager-2
      - jobmanager-3-security:/var/lib/weir/security/jobmanager-3
      - taskmanager-1-security:/var/lib/weir/security/taskmanager-taskmanager-1
      - taskmanager-2-security:/var/lib/weir/security/taskmanager-taskmanager-2
      - taskmanager-3-security:/var/lib/weir/security/taskmanager-taskmanager-3

  store:
    <<: *host
    command: [weir-store]
    environment:
      WEIR_STORE_RPC__ADDRESS: 0.0.0.0:6124
      WEIR_STORE_HTTP__ADDRESS: 0.0.0.0:6126
      WEIR_STORE_STORAGE__DATA_DIR: /var/lib/weir/store
      WEIR_STORE_SECURITY__CA: /security/ca.pem
      WEIR_STORE_SECURITY__CERTIFICATE: /security/node.pem
    depends_on: *certified
    volumes: ["store:/var/lib/weir/store", "store-security:/security:ro"]
    healthcheck: {<<: *health, test: [CMD, weir, ready, "127.0.0.1:6126"]}

  jobmanager-1:
    <<: *jobmanager
    environment: {<<: *jobmanager-environment, WEIR_JOBMANAGER_CLUSTER__MEMBER: 1}
    # The dashboard and PostgreSQL clients. Any JobManager serves them, whether or not it is the leader.
    ports: ["127.0.0.1:${WEIR_HTTP_PORT:-6125}:6125", "127.0.0.1:${WEIR_POSTGRES_PORT:-6132}:6132"]
    volumes: ["jobmanager-1:/var/lib/weir/jobmanager", "snapshots:/var/lib/weir/snapshots", "jobmanager-1-security:/security:ro"]
  jobmanager-2:
    <<: *jobmanager
    environment: {<<: *jobmanager-environment, WEIR_JOBMANAGER_CLUSTER__MEMBER: 2}
    volumes: ["jobmanager-2:/var/lib/weir/jobmanager", "snapshots:/var/lib/weir/snapshots", "jobmanager-2-security:/security:ro"]
  jobmanager-3:
    <<: *jobmanager
    environment: {<<: *jobmanager-environment, WEIR_JOBMANAGER_CLUSTER__MEMBER: 3}
    volumes: ["jobmanager-3:/var/lib/weir/jobmanager", "snapshots:/var/lib/weir/snapshots", "jobmanager-3-security:/security:ro"]

  # Each TaskManager spills state to its own volume.
  taskmanager-1:
    <<: *taskmanager
    environment:
      <<: *taskmanager-environment
      WEIR_TASKMANAGER_ID: taskmanager-1
      WEIR_TASKMANAGER_EXCHANGE__ADVERTISED_ADDRESS: taskmanager-1:7500
    volumes: ["snapshots:/var/lib/weir/snapshots", "taskmanager-1-security:/security:ro", /var/lib/weir/state]
  taskmanager-2:
    <<: *taskmanager
    environment:
      <<: *taskmanager-environment
      WEIR_TASKMANAGER_ID: taskmanager-2
      WEIR_TASKMANAGER_EXCHANGE__ADVERTISED_ADDRESS: taskmanager-2:7500
    volumes: ["snapshots:/var/lib/weir/snapshots", "taskmanager-2-security:/security:ro", /var/lib/weir/state]
  taskmanager-3:
    <<: *taskmanager
    environment:
      <<: *taskmanager-environment
      WEIR_TASKMANAGER_ID: taskmanager-3
      WEIR_TASKMANAGER_EXCHANGE__ADVERTISED_ADDRESS: taskmanager-3:7500
    volumes: ["snapshots:/var/lib/weir/snapshots", "taskmanager-3-security:/security:ro", /var/lib/weir/state]

  # Runs the CLI as the admin: `docker-compose run --rm weir list`.
  weir:
    image: weir
    entrypoint: [weir]
    environment:
      WEIR_JOBMANAGER: jobmanager-1:6123,jobmanager-2:6123,jobmanager-3:6123
      WEIR_STORE: store:6124
      WEIR_CA: /var/lib/weir/security/ca.pem
      WEIR_TOKEN_FILE: /var/lib/weir/security/admin.token
    volumes: ["snapshots:/var/lib/weir/snapshots", "security:/var/lib/weir/security:ro"]
    profiles: [tools]

volumes:
  store:
  snapshots:
  jobmanager-1:
  jobmanager-2:
  jobmanager-3:
  security:
  store-security:
  jobmanager-1-security:
  jobmanager-2-security:
  jobmanager-3-security:
  taskmanager-1-security:
  taskmanager-2-security:
  taskmanager-3-security:
