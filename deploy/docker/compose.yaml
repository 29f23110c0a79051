# An ensemble of three servers and an observer on this machine:
#
#   deploy/docker/build
#   docker compose --file deploy/docker/compose.yaml up --detach
#   zk --server localhost:2181,localhost:2182,localhost:2183,localhost:2184 ensemble
#
# The web console is at http://127.0.0.1:8080/. The ports are open only to this machine, because they
# need no login.

x-server: &server
  image: zk-server
  restart: unless-stopped
  read_only: true
  # A leader first hands over to another server.
  stop_grace_period: 30s

x-environment: &environment
  ZOO_SERVERS: >-
    server.1=zoo1:2888:3888;2181
    server.2=zoo2:2888:3888;2181
    server.3=zoo3:2888:3888;2181
    server.4=zoo4:2888:3888:observer;2181
  # `zk doctor` uses mntr, conf and hash. The web console also uses cons, wchs and wchc.
  ZOO_4LW_COMMANDS_WHITELIST: srvr,mntr,conf,hash,ruok,cons,wchs,wchc

services:
  zoo1:
    <<: *server
    hostname: zoo1
    ports: ["127.0.0.1:2181:2181", "127.0.0.1:8080:8080"]
    environment: {<<: *environment, ZOO_MY_ID: 1, ZOO_CFG_EXTRA: admin.console=writable}
    volumes: ["data1:/data", "log1:/datalog"]
  zoo2:
    <<: *server
    hostname: zoo2
    ports: ["127.0.0.1:2182:2181"]
    environment: {<<: *environment, ZOO_MY_ID: 2}
    volumes: ["data2:/data", "log2:/datalog"]
  zoo3:
    <<: *server
    hostname: zoo3
    ports: ["127.0.0.1:2183:2181"]
    environment: {<<: *environment, ZOO_MY_ID: 3}
    volumes: ["data3:/data", "log3:/datalog"]
  zoo4:
    <<: *server
    hostname: zoo4
    ports: ["127.0.0.1:2184:2181"]
    environment: {<<: *environment, ZOO_MY_ID: 4}
    volumes: ["data4:/data", "log4:/datalog"]

volumes:
  data1:
  data2:
  data3:
  data4:
  log1:
  log2:
  log3:
  log4:
