#!/usr/bin/env bash
# With this flag, zk also prints what Apache's zkCli.sh prints.
exec zk --as-zkcli "$@"
