# Three servers. deploy/kubernetes/generate writes this file from the chart in deploy/helm.
# Change both lines `image`, and run `kubectl apply --filename zookeeper.yaml`. Clients connect to
# zookeeper-0.zookeeper-headless:2181,zookeeper-1.zookeeper-headless:2181,zookeeper-2.zookeeper-headless:2181
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: zk-server, app: "zookeeper"}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2181}, {port: 2281}]
    # The quorum port, the reports of `zk pod`, and the election port.
    - ports: [{port: 2888}, {port: 2889}, {port: 3888}]
      from: [{podSelector: {matchLabels: {app.kubernetes.io/name: zk-server, app: "zookeeper"}}}]
    # Backups, tests and the web console.
    - ports: [{port: 2181}, {port: 2281}, {port: 8080}]
      from: [{podSelector: {matchLabels: {zk-server/ensemble: "zookeeper"}}}]

---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: zk-server, app: "zookeeper", role: voter}}

---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
data:
  zoo.cfg: |
    dataDir=/data
    clientPort=2181
    admin.serverAddress=0.0.0.0
    standaloneEnabled=false
    reconfigEnabled=true
    db.autocreate=false
    quorumListenOnAllIPs=true
    4lw.commands.whitelist=srvr,ruok,mntr,conf,hash,load
    initLimit=10
    maxSessionTimeout=40000
    syncLimit=5
    tickTime=2000

---
# The pods read how many replicas there should be, and whether further voters have left a PVC.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [zookeeper, zookeeper-observer]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      - data-zookeeper-1
      - data-zookeeper-2
      - data-zookeeper-3
      - data-zookeeper-4
      - data-zookeeper-5
      - data-zookeeper-6
      - data-zookeeper-7
      - data-zookeeper-8
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: zookeeper}
subjects:
  - {kind: ServiceAccount, name: zookeeper}

---
# One address for all servers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: zk-server, app: "zookeeper"}
  ports:
    - name: client
      port: 2181
      targetPort: 2181
      appProtocol: tcp
---
# The names of the servers. Servers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: zookeeper-headless
  labels:
    app.kubernetes.io/component: servers
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: zk-server, app: "zookeeper"}
  ports:
    - {name: client, port: 2181, appProtocol: tcp}
    - {name: quorum, port: 2888, appProtocol: tcp}
    - {name: reports, port: 2889, appProtocol: tcp}
    - {name: election, port: 3888, appProtocol: tcp}
    - {name: admin, port: 8080, appProtocol: http}

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zookeeper
  labels:
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zk-server
    zk-server/ensemble: zookeeper
  annotations:
    zk-server/sasl-servers: none
    zk-server/tls-servers: none
spec:
  serviceName: zookeeper-headless
  replicas: 3
  # No server becomes ready before a majority runs.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: zk-server, app: "zookeeper", role: voter}}
  template:
    metadata:
      labels:
        app: zookeeper
        app.kubernetes.io/instance: zookeeper
        app.kubernetes.io/name: zk-server
        role: voter
        zk-server/ensemble: zookeeper
      annotations:
        checksum/config: e014a6b5f0c29fc11a786d6ddf444d80d659c541056b354febbee25d3496cff4
        kubectl.kubernetes.io/default-container: zookeeper
    spec:
      serviceAccountName: zookeeper
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: zk-server, app: "zookeeper", role: voter}}}
      enableServiceLinks: false
      securityContext: {"fsGroup":1000,"fsGroupChangePolicy":"OnRootMismatch","runAsGroup":1000,"runAsNonRoot":true,"runAsUser":1000,"seccompProfile":{"type":"RuntimeDefault"}}
      volumes:
        - name: chart
          configMap: {name: zookeeper}
      containers:
        - name: zookeeper
          command: [zk, pod, serve]
          image: zk-server
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: chart, mountPath: /chart}
            - {name: data, mountPath: /data}
          env:
            - {name: NAME, value: "zookeeper"}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: DOMAIN, value: $(NAME)-headless.$(NAMESPACE).svc.cluster.local}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
            - {name: LOG_DIR, value: /data}
            - {name: ZK_AUTH_FILE, value: /dev/shm/super-login}
            - {name: ZK_SERVER, value: "127.0.0.1:2181"}
            - {name: ZK_LOG_FORMAT, value: "text"}
          ports:
            - {name: client, containerPort: 2181}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: admin, containerPort: 8080}
          # Loading a large database takes time, and the port opens afterwards.
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 10
            failureThreshold: 6
          # A server without a quorum is not ready, and a restart would not help it.
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            preStop: {exec: {command: [zk, pod, leave]}}
          resources: {"requests":{"cpu":"250m","memory":"256Mi"}}
        - name: membership
          command: [zk, pod, manage]
          image: zk-server
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: chart, mountPath: /chart}
            - {name: data, mountPath: /data}
          env:
            - {name: NAME, value: "zookeeper"}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: DOMAIN, value: $(NAME)-headless.$(NAMESPACE).svc.cluster.local}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
            - {name: LOG_DIR, value: /data}
            - {name: ZK_AUTH_FILE, value: /dev/shm/super-login}
            - {name: ZK_SERVER, value: "127.0.0.1:2181"}
            - {name: ZK_LOG_FORMAT, value: "text"}
          ports:
            - {name: reports, containerPort: 2889}
          startupProbe:
            exec: {command: [zk, pod, joined]}
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 1800
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 128Mi}
  # Argo CD reports a difference for ever if these lack apiVersion and kind.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
