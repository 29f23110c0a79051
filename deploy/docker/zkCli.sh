#!/usr/bin/env bash
# zk accepts the arguments of Apache's zkCli.sh.
exec zk --exit-as-zkcli "$@"
