apiVersion: v2
name: zookeeper
description: Apache's server with the names, paths, ids and users of Bitnami's chart, for the tests
version: 1.0.0
