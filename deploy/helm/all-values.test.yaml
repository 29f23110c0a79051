# Turns on every object of the chart, so that .ci/check-deployment validates all of them.
observers: 1
storage: {className: fast, logSize: 1Gi}
config: {jute.maxbuffer: 4194304}
tls: {clients: require, servers: require, issuerRef: {kind: Issuer, name: ca}}
sasl: {clients: require, servers: require, existingSecret: jaas}
superUser: {existingSecret: super}
metrics: {enabled: true, serviceMonitor: true, prometheusRule: true, labels: {release: prometheus}}
backup: {enabled: true}
awaitRestore: true
