# `helm test` writes an ephemeral znode through the Service.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  labels: {{- include "zk.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "zk.pod" . | nindent 2 }}
  {{- with include "zk.clientVolumes" . | trim }}
  volumes: {{- nindent 4 . }}
  {{- end }}
  containers:
    - name: test
      command:
        - bash
        - -c
        - |
          [[ -z $SUPER_PASSWORD ]] || export ZK_AUTH=digest:super:${SUPER_PASSWORD%%[$'\r\n']*}
          exec zk --waitforconnection create -e -s /helm-test-
      env:
        - name: ZK_SERVER
          value: {{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ include "zk.clientPort" . }}
        {{- with include "zk.clientEnv" . | trim }}{{ nindent 8 . }}{{ end }}
      {{- include "zk.container" . | nindent 6 }}
      {{- with include "zk.clientMounts" . | trim }}
      volumeMounts: {{- nindent 8 . }}
      {{- end }}
