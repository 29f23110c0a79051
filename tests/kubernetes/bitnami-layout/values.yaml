# An image from tests/containers/apache-rootfs.
image: ""
replicaCount: 1
minServerId: 1
dataLogDir: ""
# SASL for clients and between the servers.
auth: false
# A secret with ca.crt, tls.crt and tls.key, for TLS with clients and between the servers.
tlsSecret: ""
