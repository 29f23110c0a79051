{{- /* The template of the pods must not depend on the replicas, or scaling would restart them. */ -}}
{{- $name := .Release.Name }}
{{- range $role := .Values.observers | int | lt 0 | ternary (list "voter" "observer") (list "voter") }}
{{- with $ }}
{{- $isVoter := eq $role "voter" }}
{{- $selector := printf "{matchLabels: {%s, role: %s}}" (include "zk.selector" .) $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}{{ if not $isVoter }}-observer{{ end }}
  labels: {{- include "zk.labels" . | nindent 4 }}
  annotations:
    zk-server/tls-servers: {{ .Values.tls.servers }}
    zk-server/sasl-servers: {{ .Values.sasl.servers }}
spec:
  serviceName: {{ $name }}-servers
  replicas: {{ $isVoter | ternary .Values.replicas .Values.observers }}
  # No server becomes ready before a majority runs.
  podManagementPolicy: Parallel
  selector: {{ $selector }}
  template:
    metadata:
      labels:
        app: {{ $name }}
        role: {{ $role }}
        {{- include "zk.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: zookeeper
        checksum/config: {{ print (include "zk.config" .) (.Files.Get "files/member.sh") | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          {{- if and $isVoter (eq .Values.podAntiAffinity "required") }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $selector }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ $selector }}}
          {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      {{- include "zk.pod" . | nindent 6 }}
      volumes:
        - name: chart
          configMap: {name: {{ $name }}, defaultMode: 365} # r-xr-xr-x
        {{- if include "zk.hasTls" . }}
        - name: tls
          secret: {secretName: {{ include "zk.tlsSecret" . }}}
        {{- end }}
        {{- if include "zk.hasSasl" . }}
        - name: sasl
          secret: {secretName: {{ .Values.sasl.existingSecret }}}
        {{- end }}
      containers:
        - name: zookeeper
          command: [/chart/member.sh, serve]
          {{- include "zk.memberContainer" . | nindent 10 }}
          ports:
            - {name: client, containerPort: 2181}
            - {name: admin, containerPort: 8080}
            {{- if ne .Values.tls.clients "none" }}
            - {name: secure-client, containerPort: 2281}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: 7000}
            {{- end }}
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
            preStop: {exec: {command: [/chart/member.sh, leave]}}
          resources: {{ toJson .Values.resources }}
        - name: membership
          command: [/chart/member.sh, manage]
          {{- include "zk.memberContainer" . | nindent 10 }}
          startupProbe:
            exec: {command: [/chart/member.sh, is_joined]}
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 1800
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 128Mi}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "zk.claim" .Values.storage | nindent 8 }}
    {{- with .Values.storage.logSize }}
    - metadata: {name: log}
      spec: {{- include "zk.claim" (dict "size" . "className" $.Values.storage.className) | nindent 8 }}
    {{- end }}
{{- end }}
{{- end }}

{{- define "zk.memberContainer" -}}
{{ include "zk.container" . }}
volumeMounts:
  - {name: chart, mountPath: /chart}
  {{- if include "zk.hasTls" . }}
  - {name: tls, mountPath: /tls}
  {{- end }}
  {{- if include "zk.hasSasl" . }}
  - {name: sasl, mountPath: /sasl}
  {{- end }}
  - {name: data, mountPath: /data}
  {{- if .Values.storage.logSize }}
  - {name: log, mountPath: /datalog}
  {{- end }}
env:
  - {name: NAME, value: {{ .Release.Name | quote }}}
  - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  - {name: DOMAIN, value: $(NAME)-servers.$(NAMESPACE).svc.{{ .Values.clusterDomain }}}
  - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
  - {name: LOG_DIR, value: {{ empty .Values.storage.logSize | ternary "/data" "/datalog" }}}
  {{- if include "zk.hasSasl" . }}
  - {name: SERVER_JVMFLAGS, value: -Djava.security.auth.login.config=/sasl/jaas.conf}
  - {name: KRB5RCACHEDIR, value: /dev/shm}
  {{- end }}
  {{- with include "zk.loginEnv" . | trim }}{{ nindent 2 . }}{{ end }}
{{- end }}
