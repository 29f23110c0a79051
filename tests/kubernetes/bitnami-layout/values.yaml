# An image from tests/containers/apache-rootfs.
image: ""
replicaCount: 1
minServerId: 1
dataLogDir: ""
# SASL for clients and between the servers.
auth: false
