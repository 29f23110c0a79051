{{- $name := print .Release.Name "-zookeeper" }}
{{- $labels := printf "{app.kubernetes.io/name: zookeeper, app.kubernetes.io/component: zookeeper, app.kubernetes.io/instance: %s}" .Release.Name }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
automountServiceAccountToken: false
{{- range list "" "-headless" }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}{{ . }}}
spec:
  {{- if . }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ $labels }}
  ports:
    - {name: tcp-client, port: 2181, targetPort: client}
    {{- if $.Values.tlsSecret }}
    - {name: tcp-client-tls, port: 3181}
    {{- end }}
    - {name: tcp-follower, port: 2888}
    - {name: tcp-election, port: 3888}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}-scripts}
data:
  zoo.cfg: |
    dataDir=/bitnami/zookeeper/data
    {{- with .Values.dataLogDir }}
    dataLogDir={{ . }}
    {{- end }}
    clientPort=2181
    tickTime=2000
    initLimit=10
    syncLimit=5
    maxSessionTimeout=300000
    reconfigEnabled=false
    {{- if gt (int .Values.replicaCount) 1 }}
    quorumListenOnAllIPs=true
    {{- range until (int .Values.replicaCount) }}
    server.{{ add . $.Values.minServerId }}={{ $name }}-{{ . }}.{{ $name }}-headless.{{ $.Release.Namespace }}.svc.cluster.local:2888:3888;2181
    {{- end }}
    {{- end }}
    {{- if .Values.auth }}
    authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
    requireClientAuthScheme=sasl
    quorum.auth.enableSasl=true
    quorum.auth.learnerRequireSasl=true
    quorum.auth.serverRequireSasl=true
    {{- end }}
    {{- if .Values.tlsSecret }}
    serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
    secureClientPort=3181
    sslQuorum=true
    {{- range list "ssl" "ssl.quorum" }}
    {{ . }}.clientAuth=none
    {{ . }}.keyStore.location=/tmp/key-store.pem
    {{ . }}.trustStore.location=/tls/ca.crt
    {{ . }}.trustStore.type=PEM
    {{- end }}
    # Apache's server would compare the certificate with the result of a reverse lookup.
    ssl.quorum.hostnameVerification=false
    {{- end }}
  zoo_jaas.conf: |
    {{- $login := "username=\"app\"\n password=\"secret\"" }}
    {{- $users := "user_other=\"other\"\n user_app=\"secret\"" }}
    {{- range $section, $options := dict "Client" $login "Server" $users "QuorumLearner" $login "QuorumServer" $users }}
    {{ $section }} {
      org.apache.zookeeper.server.auth.DigestLoginModule required
      {{- nindent 6 $options }};
    };
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      serviceAccountName: {{ $name }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1001
        runAsGroup: 1001
        fsGroup: 1001
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - {name: scripts, configMap: {name: {{ $name }}-scripts}}
        {{- with .Values.tlsSecret }}
        - {name: tls, secret: {secretName: {{ . }}}}
        {{- end }}
      containers:
        - name: zookeeper
          image: {{ .Values.image }}
          imagePullPolicy: IfNotPresent
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          # An existing file myid wins over minServerId.
          command:
            - bash
            - -ec
            - |
              mkdir -p /bitnami/zookeeper/data && cd /bitnami/zookeeper/data
              [[ -e myid ]] || echo $((${HOSTNAME##*-} + {{ .Values.minServerId }})) >myid
              [[ ! -d /tls ]] || cat /tls/tls.{key,crt} >/tmp/key-store.pem
              exec zkServer.sh
          env:
            - {name: ZOO_DATA_LOG_DIR, value: {{ quote .Values.dataLogDir }}}
            {{- if .Values.auth }}
            - {name: SERVER_JVMFLAGS, value: -Djava.security.auth.login.config=/conf/zoo_jaas.conf}
            {{- end }}
          ports: [{name: client, containerPort: 2181}]
          readinessProbe:
            exec: {command: [bash, -c, "echo srvr | nc -w 5 127.0.0.1 2181 | grep Mode"]}
            periodSeconds: 2
            timeoutSeconds: 10
          volumeMounts:
            - {name: scripts, mountPath: /conf}
            - {name: scripts, mountPath: /opt/bitnami/zookeeper/conf}
            {{- if .Values.tlsSecret }}
            - {name: tls, mountPath: /tls}
            {{- end }}
            - {name: data, mountPath: /bitnami/zookeeper}
            {{- with .Values.dataLogDir }}
            - {name: data-log, mountPath: {{ . }}}
            {{- end }}
  volumeClaimTemplates:
    {{- range empty .Values.dataLogDir | ternary (list "data") (list "data" "data-log") }}
    - metadata: {name: {{ . }}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
    {{- end }}
