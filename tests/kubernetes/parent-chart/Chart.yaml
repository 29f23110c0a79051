apiVersion: v2
name: application
description: An application with two ensembles as dependencies, for the tests
version: 1.0.0
# charts/zk-server is a link to deploy/helm, so the tests need no `helm dependency build`.
dependencies:
  - {name: zk-server, version: "*", alias: zookeeper, condition: zookeeper.enabled}
  - {name: zk-server, version: "*", alias: second, condition: second.enabled}
