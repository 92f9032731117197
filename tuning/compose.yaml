# Three nodes on one machine, for development. From the top of the tree:
#
#   docker build -f tuning/Dockerfile -t thalweg .
#   docker compose -f tuning/compose.yaml up --detach --wait
#
# Clients on the host use 127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094, and containers in the
# network thalweg_default use node1:19092,node2:19092,node3:19092.
#
# Changes  adds a network and four volumes, and takes three ports on the host's loopback.
# Why      loopback only, because clients are not authenticated, as each node warns at its start.
#          Before you publish a port on another address, see src/docs/install.md.
# Undo     docker compose -f tuning/compose.yaml down; with --volumes it deletes the data too
# Gained   nothing in speed. `tests/run podman` runs this file under Podman; see src/docs/install.md.
name: thalweg

x-node: &node
  image: thalweg
  pull_policy: never
  depends_on:
    secret:
      condition: service_completed_successfully
  restart: unless-stopped
  # Passed on if it is set, for example to prices:2:3:compact.
  environment: [KAFKA_CREATE_TOPICS]
  # A stop serves clients for at most 9 s, and then flushes. The broker exits after 25 s in any case.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  # Docker's default profile blocks io_uring. Podman 4.3 cannot take a profile from Compose, and
  # needs THALWEG_SECCOMP=unconfined.
  security_opt: ["no-new-privileges:true", "seccomp=${THALWEG_SECCOMP:-seccomp.json}"]
  # There are no `ulimits`, because a container does not start if one is above the engine's hard
  # limit. The broker raises its soft limits itself, and logs if they are still too low.
  # The health of the whole cluster, so that `up --wait` ends when all replicas are in sync. While
  # one node is down, the other two are unhealthy as well, and go on serving.
  healthcheck:
    test: [CMD, thalweg, cluster, status, --check, "--bootstrap-server=localhost:19092"]
    interval: 5s
    timeout: 60s
    start_period: 5m

services:
  # Creates the secret with which the nodes authenticate each other, once. A new volume takes its
  # owner from the image's folder.
  secret:
    image: thalweg
    pull_policy: never
    network_mode: none
    command:
      - sh
      - -ec
      - >-
        cd /etc/kafka/secrets; umask 077;
        test -s peers || { head -c 32 /dev/urandom | base64 >new; sync new; mv new peers; }
    volumes: ["secret:/etc/kafka/secrets"]
    # In place of the anonymous volume that the image would get there.
    tmpfs: [/data]

  node1:
    <<: *node
    hostname: node1
    command: >-
      thalweg serve --node-id 1 --peers node1:9192,node2:9192,node3:9192
      --peer-secret-file /etc/kafka/secrets/peers
      --listen INSIDE://0.0.0.0:19092,HOST://0.0.0.0:9092
      --advertise INSIDE://node1:19092,HOST://127.0.0.1:9092
      --override listener.security.protocol.map=INSIDE:PLAINTEXT,HOST:PLAINTEXT
      --data-dir /data --allow-buffered --cores 1 --cache-bytes 256MiB --config-from-env
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data1:/data", "secret:/etc/kafka/secrets:ro"]

  node2:
    <<: *node
    hostname: node2
    command: >-
      thalweg serve --node-id 2 --peers node1:9192,node2:9192,node3:9192
      --peer-secret-file /etc/kafka/secrets/peers
      --listen INSIDE://0.0.0.0:19092,HOST://0.0.0.0:9092
      --advertise INSIDE://node2:19092,HOST://127.0.0.1:9093
      --override listener.security.protocol.map=INSIDE:PLAINTEXT,HOST:PLAINTEXT
      --data-dir /data --allow-buffered --cores 1 --cache-bytes 256MiB --config-from-env
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["data2:/data", "secret:/etc/kafka/secrets:ro"]

  node3:
    <<: *node
    hostname: node3
    command: >-
      thalweg serve --node-id 3 --peers node1:9192,node2:9192,node3:9192
      --peer-secret-file /etc/kafka/secrets/peers
      --listen INSIDE://0.0.0.0:19092,HOST://0.0.0.0:9092
      --advertise INSIDE://node3:19092,HOST://127.0.0.1:9094
      --override listener.security.protocol.map=INSIDE:PLAINTEXT,HOST:PLAINTEXT
      --data-dir /data --allow-buffered --cores 1 --cache-bytes 256MiB --config-from-env
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["data3:/data", "secret:/etc/kafka/secrets:ro"]

volumes:
  secret:
  data1:
  data2:
  data3:
