{{- $name := include "zk-server.fullname" . -}}
# `helm test` writes an ephemeral znode with the connect string of the notes.
apiVersion: v1
kind: Pod
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" (print $name "-test") "annotations" (dict "helm.sh/hook" "test")) | nindent 2 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "zk-server.pod" . | nindent 2 }}
  {{- with include "zk-server.clientVolumes" . | trim }}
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
          value: {{ include "zk-server.connectString" . }}
        {{- with include "zk-server.clientEnv" . | trim }}{{ nindent 8 . }}{{ end }}
      {{- include "zk-server.container" . | nindent 6 }}
      {{- with include "zk-server.clientMounts" . | trim }}
      volumeMounts: {{- nindent 8 . }}
      {{- end }}
