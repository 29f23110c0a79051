# The image of zk-server. Build it from the root of the repository:
#
#   docker build --file deploy/docker/Dockerfile --tag zk-server .
#
# Where no registry is reachable, deploy/docker/build makes the same image.

# An image of Debian with Rust and a C compiler.
ARG BUILD_IMAGE=rust:1.95-bookworm
# The image below the server. The build copies its own tools, C library and /etc/passwd over it.
ARG BASE_IMAGE=scratch

FROM ${BUILD_IMAGE} AS build
RUN apt-get update && apt-get install --yes --no-install-recommends libkrb5-dev libclang-dev
WORKDIR /source
COPY . .
RUN cargo build --release --locked --package zk-server --package zk-command --features kerberos \
    && deploy/docker/rootfs target/release /rootfs

FROM ${BASE_IMAGE}
COPY --from=build /rootfs/ /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    ZOOCFGDIR=/conf \
    ZOO_CONF_DIR=/conf \
    ZOO_DATA_DIR=/data \
    ZOO_DATA_LOG_DIR=/datalog \
    ZOO_LOG_DIR=/logs \
    ZOO_TICK_TIME=2000 \
    ZOO_INIT_LIMIT=5 \
    ZOO_SYNC_LIMIT=2 \
    ZOO_AUTOPURGE_SNAPRETAINCOUNT=3 \
    ZOO_MAX_CLIENT_CNXNS=60 \
    ZOO_STANDALONE_ENABLED=true \
    ZOO_ADMINSERVER_ENABLED=true
# Probes run bin/zkServer.sh from the folder that the official image has.
WORKDIR /apache-zookeeper-3.9.5-bin
RUN mkdir -p bin conf /data /datalog /logs && ln -s /usr/local/bin/zk*.sh bin \
    && chown zookeeper:zookeeper /conf /data /datalog /logs
VOLUME ["/data", "/datalog", "/logs"]
# Clients, the other servers (quorum and election), and the admin server.
EXPOSE 2181 2888 3888 8080
# This check needs no quorum, because Docker Swarm publishes only the names of healthy servers.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=12 CMD ["zkServer.sh", "alive"]
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["zkServer.sh", "start-foreground"]
