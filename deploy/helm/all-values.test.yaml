# Turns on every object of the chart, so that .ci/check-deployment validates all of them.
fullnameOverride: all
commonLabels: {team: data}
commonAnnotations: {owner: data}
observers: 1
storage: {className: fast, logSize: 1Gi, subPath: data}
service: {type: LoadBalancer, nodePorts: {tls: 32281}, loadBalancerSourceRanges: [192.0.2.0/24]}
extraVolumes: [{name: kerberos, configMap: {name: kerberos}}]
extraVolumeMounts: [{name: kerberos, mountPath: /etc/krb5.conf, subPath: krb5.conf}]
extraEnvVars: [{name: KRB5_CONFIG, value: /etc/krb5.conf}]
initContainers: [{name: first, image: first}]
sidecars: [{name: beside, image: beside}]
config: {jute.maxbuffer: 4194304}
tls: {clients: require, servers: require, issuerRef: {kind: Issuer, name: ca}}
sasl: {clients: require, servers: require, existingSecret: jaas}
superUser: {existingSecret: super}
metrics: {enabled: true, serviceMonitor: true, prometheusRule: true, runbookUrl: "http://localhost/alerts.html", labels: {release: prometheus}}
backup: {enabled: true}
awaitRestore: true
