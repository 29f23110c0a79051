{{- $name := include "zk-server.fullname" . -}}
{{- if .Values.backup.enabled -}}
{{- $backups := print $name "-backups" -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $backups "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec: {{- include "zk-server.claim" (dict "root" $ "size" .Values.backup.size "className" .Values.backup.className) | nindent 2 }}
---
# This pod only mounts the volume, so that kubectl exec can read the backups.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $backups) | nindent 2 }}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app.kubernetes.io/name: zk-server-backups, app: {{ $backups }}}}
  template:
    metadata:
      {{- /* Without the label of the ensemble, the NetworkPolicy keeps this pod from the admin port. */}}
      labels: {{- merge (dict "app.kubernetes.io/name" "zk-server-backups" "app" $backups) (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.commonAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- include "zk-server.pod" . | nindent 6 }}
      volumes:
        - {name: backups, persistentVolumeClaim: {claimName: {{ $backups }}}}
      containers:
        - name: files
          command: [sleep, "2000000000"]
          workingDir: /backups
          resources:
            requests: {cpu: 1m, memory: 4Mi}
          {{- include "zk-server.container" . | nindent 10 }}
          volumeMounts:
            - {name: backups, mountPath: /backups}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $backups) | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would prevent all later ones.
      activeDeadlineSeconds: 3000
      template:
        metadata: {{- include "zk-server.metadata" (dict "root" $) | nindent 10 }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # Only one node can mount the volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: zk-server-backups, app: {{ $backups }}}}}
          {{- include "zk-server.pod" . | nindent 10 }}
          volumes:
            {{- with include "zk-server.clientVolumes" . | trim }}{{ nindent 12 . }}{{ end }}
            - name: chart
              configMap: {name: {{ $name }}, items: [{key: backup.sh, path: backup.sh}], defaultMode: 365} # r-xr-xr-x
            - {name: backups, persistentVolumeClaim: {claimName: {{ $backups }}}}
          containers:
            - name: backup
              command: [/chart/backup.sh]
              env:
                - {name: KEEP, value: {{ .Values.backup.keep | int | quote }}}
                {{- $servers := list }}
                {{- range until (int .Values.replicas) }}
                {{- $host := printf "%s-%d.%s-headless.%s.svc.%s" $name . $name $.Release.Namespace $.Values.clusterDomain }}
                {{- $servers = append $servers (printf "%s:%s" $host (include "zk-server.clientPort" $)) }}
                {{- end }}
                - {name: ZK_SERVER, value: {{ join "," $servers | quote }}}
                {{- include "zk-server.clientEnv" . | trim | nindent 16 }}
              resources: {{ toJson .Values.backup.resources }}
              {{- include "zk-server.container" . | nindent 14 }}
              volumeMounts:
                {{- with include "zk-server.clientMounts" . | trim }}{{ nindent 16 . }}{{ end }}
                - {name: chart, mountPath: /chart}
                - {name: backups, mountPath: /backups}
{{- end }}
