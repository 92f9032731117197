# An image of the broker, which takes the place of Apache Kafka's. From the top of the tree:
#
#   docker build -f tuning/Dockerfile -t thalweg .
#   docker run -p 127.0.0.1:9092:9092 thalweg
#
# At full speed, and with data that outlive the container:
#
#   docker run --security-opt seccomp=tuning/seccomp.json -v thalweg-data:/data \
#       -p 127.0.0.1:9092:9092 thalweg
#
# For two architectures, the second emulated:
#
#   docker buildx build --platform linux/amd64,linux/arm64 -f tuning/Dockerfile -t thalweg .
#
# Changes  nothing of the host. Without the seccomp option Docker refuses io_uring, and the broker
#          runs slower, on threads, and names that option.
# Why      a volume, because the container's own layer goes with the container, and overlay file
#          systems add a step to each flush. No --ulimit, because a container does not start if one
#          is above the engine's hard limit. Debian, because scripts that start Kafka's image call
#          sh, bash, sed, sleep and hostname.
# Undo     docker rm, docker volume rm thalweg-data, docker rmi thalweg
# Gained   nothing in speed. `tests/run podman` builds the second stage and runs it under Podman.
#          `tests/run container` builds both stages where an engine can pull their base images. Not
#          built for arm64 yet.
FROM rust:1.100-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev
WORKDIR /source
COPY . .
# For `thalweg --version`: --build-arg THALWEG_COMMIT=$(git rev-parse HEAD)
ARG THALWEG_COMMIT
RUN cargo build --profile dist --locked --bin thalweg

FROM debian:bookworm-slim
# The public CAs, with which OAUTHBEARER verifies the server of an identity provider's keys.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# The user has the id of the one in Kafka's image, and may write to the same folders, so that mounts
# made for that image work. So may the group root, in which OpenShift runs containers. A new
# volume takes its owner from the image's folder, hence the data directories of other images.
# Testcontainers' Python module starts a ZooKeeper if it is not told otherwise; none is needed.
RUN useradd --uid 1000 --user-group --home-dir /data thalweg \
    && install -d -m 775 -o thalweg -g root /data /var/lib/kafka /var/lib/kafka/data /opt/kafka \
        /etc/kafka /etc/kafka/secrets /mnt/shared/config /usr/logs \
        /bitnami /bitnami/kafka /bitnami/kafka/data /kafka /kafka/data \
        /tmp/kafka-logs /tmp/kraft-combined-logs \
    && ln -s /bin/true /usr/local/bin/zookeeper-server-start
COPY --from=build /source/target/dist/thalweg /usr/local/bin/thalweg
# Owned by the user, because Testcontainers' scripts write there.
COPY --chown=thalweg:thalweg tuning/image/kafka /etc/kafka
COPY --chown=thalweg:thalweg tuning/image/confluent /etc/confluent
# Not KAFKA_LOG_DIRS, which would override log.dirs of a mounted server.properties.
ENV THALWEG_DEFAULT_DATA_DIR=/data
# Where those scripts may write, and not in the data directory, which must begin empty.
WORKDIR /tmp
# A number, so that Kubernetes can verify runAsNonRoot.
USER 1000
VOLUME /data
EXPOSE 9092
CMD ["/etc/kafka/docker/run"]
