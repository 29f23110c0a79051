{{- $name := include "zk-server.fullname" . -}}
{{- /* The template of the pods must not depend on the replicas, or scaling would restart them. */ -}}
{{- $storage := .Values.storage }}
{{- $ports := include "zk-server.ports" . | fromYamlArray }}
{{- $steps := dict "zk-server/tls-servers" .Values.tls.servers "zk-server/sasl-servers" .Values.sasl.servers }}
{{- $checksum := include "zk-server.config" . | sha256sum }}
{{- $zk := eq .Values.logFormat "json" | ternary "zk, --json" "zk" }}
{{- $podAnnotations := dict "kubectl.kubernetes.io/default-container" "zookeeper" "checksum/config" $checksum }}
{{- $podAnnotations = merge $podAnnotations (.Values.podAnnotations | default dict) }}
{{- range $role := .Values.observers | int | lt 0 | ternary (list "voter" "observer") (list "voter") }}
{{- with $ }}
{{- $isVoter := eq $role "voter" }}
{{- $selector := printf "{matchLabels: {%s, role: %s}}" (include "zk-server.selector" .) $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" (print $name ($isVoter | ternary "" "-observer")) "annotations" $steps) | nindent 2 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ $isVoter | ternary .Values.replicas .Values.observers }}
  # No server becomes ready before a majority runs.
  podManagementPolicy: Parallel
  selector: {{ $selector }}
  template:
    {{- $podLabels := merge (dict "app" $name "role" $role) (.Values.podLabels | default dict) }}
    metadata: {{- include "zk-server.metadata" (dict "root" $ "labels" $podLabels "annotations" $podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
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
      {{- include "zk-server.pod" . | nindent 6 }}
      volumes:
        - name: chart
          configMap: {name: {{ $name }}}
        {{- if include "zk-server.hasTls" . }}
        - name: tls
          secret: {secretName: {{ include "zk-server.tlsSecret" . }}}
        {{- end }}
        {{- if include "zk-server.hasSasl" . }}
        - name: sasl
          secret: {secretName: {{ .Values.sasl.existingSecret }}}
        {{- end }}
        {{- with $storage.existingClaim }}
        - {name: data, persistentVolumeClaim: {claimName: {{ . }}}}
        {{- end }}
        {{- with $storage.existingLogClaim }}
        - {name: data-log, persistentVolumeClaim: {claimName: {{ . }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ tpl (toYaml .) $ | nindent 8 }}{{ end }}
      {{- with .Values.initContainers }}
      initContainers: {{- tpl (toYaml .) $ | nindent 8 }}
      {{- end }}
      containers:
        - name: zookeeper
          command: [{{ $zk }}, pod, serve]
          {{- include "zk-server.memberContainer" . | nindent 10 }}
          ports:
            {{- range $ports }}{{ if eq .container "zookeeper" }}
            - {name: {{ .name }}, containerPort: {{ .port }}}
            {{- end }}{{ end }}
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
          resources: {{ toJson .Values.resources }}
        - name: membership
          command: [{{ $zk }}, pod, manage]
          {{- include "zk-server.memberContainer" . | nindent 10 }}
          ports:
            {{- range $ports }}{{ if eq .container "membership" }}
            - {name: {{ .name }}, containerPort: {{ .port }}}
            {{- end }}{{ end }}
          startupProbe:
            exec: {command: [zk, pod, joined]}
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 1800
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 128Mi}
        {{- with .Values.sidecars }}{{ tpl (toYaml .) $ | nindent 8 }}{{ end }}
  {{- $sizes := dict }}
  {{- if not $storage.existingClaim }}{{ $_ := set $sizes "data" $storage.size }}{{ end }}
  {{- if and $storage.logSize (not $storage.existingLogClaim) }}{{ $_ := set $sizes "data-log" $storage.logSize }}{{ end }}
  {{- with $sizes }}
  # Argo CD reports a difference for ever if these lack apiVersion and kind.
  volumeClaimTemplates:
    {{- range $claim, $size := . }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ $claim }}}
      spec: {{- include "zk-server.claim" (dict "root" $ "size" $size "className" $storage.className) | nindent 8 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "zk-server.memberContainer" -}}
{{ include "zk-server.container" . }}
volumeMounts:
  - {name: chart, mountPath: /chart}
  {{- if include "zk-server.hasTls" . }}
  - {name: tls, mountPath: /tls}
  {{- end }}
  {{- if include "zk-server.hasSasl" . }}
  - {name: sasl, mountPath: /sasl}
  {{- end }}
  - {name: data, mountPath: /data{{ with .Values.storage.subPath }}, subPath: {{ quote . }}{{ end }}}
  {{- if include "zk-server.hasLogVolume" . }}
  - {name: data-log, mountPath: /datalog}
  {{- end }}
  {{- with .Values.extraVolumeMounts }}{{ tpl (toYaml .) $ | nindent 2 }}{{ end }}
env:
  - {name: NAME, value: {{ include "zk-server.fullname" . | quote }}}
  - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  - {name: DOMAIN, value: $(NAME)-headless.$(NAMESPACE).svc.{{ .Values.clusterDomain }}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
  - {name: LOG_DIR, value: {{ include "zk-server.hasLogVolume" . | empty | ternary "/data" "/datalog" }}}
  - {name: ZK_AUTH_FILE, value: /dev/shm/super-login}
  {{- if eq .Values.tls.clients "none" }}
  - {name: ZK_SERVER, value: "127.0.0.1:2181"}
  {{- else }}
  - {name: ZK_SERVER, value: "$(POD_NAME).$(DOMAIN):2281"}
  - {name: ZK_TLS_CA, value: /tls/ca.crt}
  - {name: ZK_TLS_CERT, value: /tls/tls.crt}
  - {name: ZK_TLS_KEY, value: /tls/tls.key}
  {{- end }}
  {{- if include "zk-server.hasSasl" . }}
  - {name: SERVER_JVMFLAGS, value: -Djava.security.auth.login.config=/sasl/jaas.conf}
  - {name: KRB5RCACHEDIR, value: /dev/shm}
  {{- end }}
  {{- with include "zk-server.loginEnv" . | trim }}{{ nindent 2 . }}{{ end }}
  {{- range $variable, $value := dict "JVMFLAGS" .Values.jvmFlags "RUST_LOG" .Values.logLevel "ZK_LOG_FORMAT" .Values.logFormat }}
  {{- with $value }}
  - {name: {{ $variable }}, value: {{ quote . }}}
  {{- end }}
  {{- end }}
  {{- with .Values.extraEnvVars }}{{ tpl (toYaml .) $ | nindent 2 }}{{ end }}
{{- end }}
