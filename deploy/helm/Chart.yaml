apiVersion: v2
name: zk-server
description: An ensemble for the clients of Apache ZooKeeper
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.27.0-0"
