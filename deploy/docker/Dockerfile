# The image of zk-server. deploy/docker/build collects its files, and builds it with this file.
# No step runs a binary, so each machine can build the image for each architecture.
FROM scratch
COPY root/ /
COPY --chown=1000:1000 writable/ /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    ZOOCFGDIR=/conf \
    ZOO_CONF_DIR=/conf \
    ZOO_DATA_DIR=/data \
    ZOO_DATA_LOG_DIR=/datalog \
    ZOO_LOG_DIR=/logs \
    ZOO_TICK_TIME=2000 \
    ZOO_INIT_LIMIT=10 \
    ZOO_SYNC_LIMIT=5 \
    ZOO_AUTOPURGE_SNAPRETAINCOUNT=3 \
    ZOO_MAX_CLIENT_CNXNS=60 \
    ZOO_STANDALONE_ENABLED=true \
    ZOO_ADMINSERVER_ENABLED=true
# The official image has this directory.
WORKDIR /apache-zookeeper-3.9.5-bin
VOLUME ["/data", "/datalog", "/logs"]
# Clients, the other servers (quorum and election), and the admin server.
EXPOSE 2181 2888 3888 8080
# This check needs no quorum, because Docker Swarm publishes only the names of healthy servers.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=12 CMD ["zkServer.sh", "alive"]
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["zkServer.sh", "start-foreground"]
