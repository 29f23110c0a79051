{{- if .Values.backup.enabled -}}
{{- $name := printf "%s-backups" .Release.Name -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "zk.claim" .Values.backup | nindent 2 }}
---
# This pod only mounts the volume, so that kubectl exec can read the backups.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app.kubernetes.io/name: zk-server-backups, app: {{ $name }}}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: zk-server-backups, app: {{ $name }}}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- include "zk.pod" . | nindent 6 }}
      volumes:
        - {name: backups, persistentVolumeClaim: {claimName: {{ $name }}}}
      containers:
        - name: files
          command: [sleep, "2000000000"]
          workingDir: /backups
          resources:
            requests: {cpu: 1m, memory: 4Mi}
          {{- include "zk.container" . | nindent 10 }}
          volumeMounts:
            - {name: backups, mountPath: /backups}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would prevent all later ones.
      activeDeadlineSeconds: 3000
      template:
        metadata:
          labels: {{- include "zk.labels" . | nindent 12 }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # Only one node can mount the volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: zk-server-backups, app: {{ $name }}}}}
          {{- include "zk.pod" . | nindent 10 }}
          volumes:
            {{- with include "zk.clientVolumes" . | trim }}{{ nindent 12 . }}{{ end }}
            - name: chart
              configMap: {name: {{ .Release.Name }}, items: [{key: backup.sh, path: backup.sh}], defaultMode: 365} # r-xr-xr-x
            - {name: backups, persistentVolumeClaim: {claimName: {{ $name }}}}
          containers:
            - name: backup
              command: [/chart/backup.sh]
              env:
                - {name: KEEP, value: {{ .Values.backup.keep | int | quote }}}
                {{- $servers := list }}
                {{- range until (int .Values.replicas) }}
                {{- $host := printf "%s-%d.%s-servers.%s.svc.%s" $.Release.Name . $.Release.Name $.Release.Namespace $.Values.clusterDomain }}
                {{- $servers = append $servers (printf "%s:%s" $host (include "zk.clientPort" $)) }}
                {{- end }}
                - {name: ZK_SERVER, value: {{ join "," $servers | quote }}}
                {{- include "zk.clientEnv" . | trim | nindent 16 }}
              resources: {{ toJson .Values.backup.resources }}
              {{- include "zk.container" . | nindent 14 }}
              volumeMounts:
                {{- with include "zk.clientMounts" . | trim }}{{ nindent 16 . }}{{ end }}
                - {name: chart, mountPath: /chart}
                - {name: backups, mountPath: /backups}
{{- end }}
