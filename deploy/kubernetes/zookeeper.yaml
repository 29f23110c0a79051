# Three servers. deploy/kubernetes/generate writes this file from the chart in deploy/helm.
# Change both lines `image`, and run `kubectl apply --filename zookeeper.yaml`. Clients connect to zookeeper:2181.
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
    # The quorum port, the reports of member.sh, and the election port.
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
    4lw.commands.whitelist=srvr,ruok,mntr,conf,load
    initLimit=10
    maxSessionTimeout=40000
    syncLimit=5
    tickTime=2000
  member.sh: |
    #!/usr/bin/env bash
    # Keeps the membership of the ensemble equal to the replicas of its StatefulSets (ADR 23).
    # Pod N of the voters is server N+1, and pod N of the observers is server N+101.
    #
    #   member.sh serve        waits until this pod has a membership, and runs the server
    #   member.sh manage       answers the other pods, and adds and removes members
    #   member.sh is_joined    succeeds if the other voters can rely on this server
    #   member.sh leave        removes this server from the ensemble, if its pod will not return
    #   member.sh restore      begins the ensemble with the backup on standard input
    #   member.sh doctor       runs zk doctor on all servers
    #   member.sh zk ARGS      runs zk as the super user, on this server
    #
    # Callers test the results of most functions, so the option -e would have no effect.
    set -uo pipefail

    config=/data/conf/zoo.cfg
    password_file=/dev/shm/super-password
    report_port=2889
    tls_options=(--tls-ca /tls/ca.crt --tls-cert /tls/tls.crt --tls-key /tls/tls.key)
    own_id=$((${HOSTNAME##*-} + 1))
    [[ $HOSTNAME != "$NAME"-observer-* ]] || own_id=$((own_id + 100))

    # ---- Members

    print_host() {
        if (($1 > 100)); then echo "$NAME-observer-$(($1 - 101)).$DOMAIN"; else echo "$NAME-$(($1 - 1)).$DOMAIN"; fi
    }

    print_line() {
        local role=participant
        (($1 <= 100)) || role=observer
        echo "server.$1=$(print_host "$1"):2888:3888:$role"
    }

    # Prints the ids in the membership on standard input.
    print_ids() {
        sed -n 's/^server\.\([0-9]*\)=.*/\1/p' | sort -n
    }

    # The last membership that this server has received from a leader.
    print_own_members() {
        grep -s '^server\.' "$(sed -n 's/^dynamicConfigFile=//p' $config 2>/dev/null)"
    }

    is_member() {
        grep -q "^server\.$own_id=" <<<"$(print_own_members)"
    }

    # Prints the replicas of a StatefulSet: 0 if it does not exist.
    print_replicas() {
        local account=/var/run/secrets/kubernetes.io/serviceaccount answer
        answer=$(curl --silent --show-error --max-time 5 --cacert $account/ca.crt --write-out '%{http_code}' \
            --header @<(echo "Authorization: Bearer $(<$account/token)") \
            "https://kubernetes.default.svc/apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$1/scale") || return
        case ${answer: -3} in
            200 | 404) [[ ${answer//[[:space:]]/} =~ \"spec\":\{\"replicas\":([0-9]+) ]] && echo "${BASH_REMATCH[1]}" || echo 0 ;;
            *) echo "cannot read the StatefulSet $1: $answer" >&2 && return 1 ;;
        esac
    }

    # Prints the ids that the ensemble should have. Fails without voters: a stopped ensemble keeps its members.
    print_wanted_ids() {
        local voters observers
        voters=$(print_replicas "$NAME") && ((voters > 0)) && observers=$(print_replicas "$NAME-observer") || return
        seq "$voters"
        seq 101 $((100 + observers))
    }

    # ---- Reports between pods

    # Answers another pod, which sends its id and its addresses. Anybody can call this without a login.
    # So a report has only the id of this pod, and the words unresolved, serving and empty.
    report() {
        local id addresses
        read -r -t 2 -n 200 id addresses && [[ $id =~ ^[1-9][0-9]{0,2}$ ]] || return
        echo "id $own_id"
        resolves_to "$(print_host "$id")" "$addresses" || echo unresolved
        if wget --quiet --timeout 2 --tries 1 --output-document /dev/null http://127.0.0.1:8080/readyz; then
            echo serving
        elif [[ ! -e $config && (! -e /data/version-2 || -e /data/restore.zk) ]]; then
            echo empty
        fi
    }

    # Succeeds if the host $1 has only addresses from the list $2.
    resolves_to() {
        local found address
        # Name servers cache answers, and the cluster may have several of them.
        for _ in 1 2 3 4 5 6; do
            found=$(getent hosts "$1") || return
            while read -r address _; do
                [[ ,$2, == *",$address,"* ]] || return
            done <<<"$found"
        done
    }

    # Prints the report of the server $1. Fails if it does not answer, or if its name leads to another pod.
    ask() {
        local answer
        answer=$(echo "$own_id $POD_IPS" | nc -w 2 "$(print_host "$1")" $report_port 2>/dev/null)
        grep -qx "id $1" <<<"$answer" && echo "$answer"
    }

    # ID STATE
    has_state() {
        grep -qx "$2" <<<"$(ask "$1")"
    }

    # ---- The start

    # Writes standard input into zoo.cfg.
    write_config() {
        mkdir -p /data/conf && cat >$config.new && sync $config.new && mv $config.new $config && sync /data/conf
    }

    # Prints the ids of the members, from the client port of the server $1. The super user's password
    # stays in this pod, because the name may lead to a stranger.
    fetch_member_ids() {
        local port=2181 options=()
        if grep -qxF clientPortAddress=127.0.0.1 /chart/zoo.cfg; then
            port=2281 options=("${tls_options[@]}")
        fi
        command zk --server "$(print_host "$1"):$port" --timeout 5s "${options[@]}" config | print_ids | grep .
    }

    # Copies the membership of a server that serves, and adds this server, which then follows without a
    # vote. Begins an ensemble of one only if all pods are empty: one that does not answer may have data.
    find_membership() {
        local wanted answer id members member is_new=true
        wanted=$(print_wanted_ids) || return
        for id in $wanted; do
            ((id != own_id)) || continue
            answer=$(ask "$id")
            if grep -qx serving <<<"$answer" && members=$(fetch_member_ids "$id"); then
                for member in $members $own_id; do print_line "$member"; done | sort -u | write_config
                return
            fi
            grep -qx empty <<<"$answer" || is_new=false
        done
        if $is_new && ((own_id == 1)) && [[ ! -e /chart/await-restore && ! -e /data/version-2 ]]; then
            touch /data/initialize && print_line 1 | write_config
        fi
    }

    serve() {
        local members password digest
        trap exit TERM
        [[ -e $config ]] || echo "waiting until another server serves, all pods are empty, or a backup is restored"
        until [[ -e $config ]]; do
            find_membership
            sleep 1
        done
        members=$(grep -E '^(server\.|dynamicConfigFile=)' $config) || exit
        printf '%s\n' "$(</chart/zoo.cfg)" "$members" | write_config || exit
        echo $own_id >/data/myid || exit
        password=${SUPER_PASSWORD:+${SUPER_PASSWORD%%[$'\r\n']*}}
        (umask 077 && echo "${password:-$(openssl rand -hex 24)}" >$password_file) || exit
        digest=$(command zk digest super <$password_file) || exit
        SERVER_JVMFLAGS="${SERVER_JVMFLAGS:-} -Dzookeeper.DigestAuthenticationProvider.superDigest=$digest" \
            exec zk-server start-foreground $config
    }

    restore() {
        if ((own_id != 1)) || [[ -e $config || ! -e /chart/await-restore ]]; then
            echo "restore needs the pod $NAME-0 of an empty ensemble with awaitRestore=true" >&2
            return 1
        fi
        local wanted id timeout_ms
        wanted=$(print_wanted_ids) || return
        for id in $wanted; do
            until has_state "$id" empty; do
                ((SECONDS < 120)) || { echo "$(print_host "$id") has data or does not run" >&2 && return 1; }
                sleep 1
            done
        done
        # While this file exists, the data counts as empty. So an interrupted restore can be repeated.
        cat >/data/restore.zk || return
        # The other servers copy the data, and need no ticket.
        command zk restore /data/restore.zk --data-dir /data --data-log-dir "$LOG_DIR" --overwrite 2>&1 >/dev/null |
            sed 's/Restore all other members.*//' || return
        echo "waiting for maxSessionTimeout, because clients of the old ensemble may still rely on their locks"
        timeout_ms=$(sed -n 's/^maxSessionTimeout=//p' /chart/zoo.cfg)
        sleep $((timeout_ms > 0 ? timeout_ms / 1000 : 60))
        print_line 1 | write_config && rm /data/restore.zk
    }

    # ---- Clients

    # Every user of the node can read the arguments of a process, so the password is in a variable.
    zk() {
        ZK_AUTH="digest:super:$(<$password_file)" command zk --server 127.0.0.1:2181 --timeout 5s "$@"
    }

    doctor() {
        if grep -q ^secureClientPort /chart/zoo.cfg; then
            zk --server "$(print_host $own_id):2281" "${tls_options[@]}" doctor "$@"
        else
            zk doctor "$@"
        fi
    }

    # ---- Changes of the membership

    # Removes surplus servers, and adds those that have copied the data.
    # All pods run this. So the change requires the version of the membership, which is read before the
    # replicas: an outdated change fails.
    reconcile() {
        local current wanted members id next=()
        current=$(zk config) && wanted=$(print_wanted_ids) || return
        members=$(print_ids <<<"$current")
        for id in $wanted; do
            if grep -qx "$id" <<<"$members" || has_state "$id" serving; then
                next+=("$(print_line "$id")")
            fi
        done
        if [[ $(printf '%s\n' "${next[@]}" | print_ids) != "$members" ]]; then
            zk reconfig -v "${current##*version=}" -members "$(IFS=, && echo "${next[*]}")"
        fi
    }

    manage() {
        local wanted
        trap exit TERM
        busybox nc -ll -p $report_port -e "$0" report &
        while kill -0 $!; do
            if wanted=$(print_wanted_ids) && [[ $wanted != "$(print_own_members | print_ids)" ]]; then
                has_state $own_id serving && reconcile
                sleep 1
            else
                sleep 5
            fi
        done
    }

    # A restarted pod has a new address. Until the other voters find it by its name, it cannot replace the next pod.
    is_joined() {
        local id
        is_member || { echo "the ensemble has not added this server yet" && return 1; }
        for id in $(print_own_members | grep :participant | print_ids); do
            if has_state "$id" unresolved; then
                echo "$(print_host "$id") does not find this pod by its name yet"
                return 1
            fi
        done
    }

    leave() {
        local wanted
        # The Service stops sending new clients here a moment after the pod has begun to end.
        sleep 3
        if wanted=$(print_wanted_ids) && ! grep -qx $own_id <<<"$wanted"; then
            while is_member && ((SECONDS < 45)); do
                reconcile
                sleep 0.5
            done
        fi
    }

    "$@"

---
# The pods read how many replicas there should be.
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
# Clients connect to this name.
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
        checksum/config: fbba19e717f6fc55653a187ebd8448f37c439debffcabab8350da840092ffe8b
        kubectl.kubernetes.io/default-container: zookeeper
    spec:
      serviceAccountName: zookeeper
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: zk-server, app: "zookeeper", role: voter}}}
      enableServiceLinks: false
      securityContext: {"fsGroup":1000,"fsGroupChangePolicy":"OnRootMismatch","runAsGroup":1000,"runAsNonRoot":true,"runAsUser":1000,"seccompProfile":{"type":"RuntimeDefault"}}
      volumes:
        - name: chart
          configMap: {name: zookeeper, defaultMode: 365} # r-xr-xr-x
      containers:
        - name: zookeeper
          command: [/chart/member.sh, serve]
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
            - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
            - {name: LOG_DIR, value: /data}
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
            preStop: {exec: {command: [/chart/member.sh, leave]}}
          resources: {"requests":{"cpu":"250m","memory":"256Mi"}}
        - name: membership
          command: [/chart/member.sh, manage]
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
            - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
            - {name: LOG_DIR, value: /data}
            - {name: ZK_LOG_FORMAT, value: "text"}
          ports:
            - {name: reports, containerPort: 2889}
          startupProbe:
            exec: {command: [/chart/member.sh, is_joined]}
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
