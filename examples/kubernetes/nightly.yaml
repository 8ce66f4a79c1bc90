# A nightly job under a lock, and five nodes for that lock, in one cluster. For jobs in several clusters, apply
# the nodes in one of them, and list addresses of them that all clusters can reach. crates/cli/Dockerfile in this
# repository makes the image: push it to a registry. To have the command in your own image, add
#
#     COPY --from=registry.example/quorumlock:1 /usr/local/bin/quorumlock /usr/local/bin/
#
# It needs five machines, since no two nodes may share one. If you have three, change the file to three nodes.
# Both pod templates meet the Pod Security level "restricted".
#
# The nodes accept two passwords, and clients use the first. Begin with the same value for both:
#
#     secret=$(openssl rand -hex 32)
#     printf '%s\n' "password=$secret" "spare=$secret" | kubectl create secret generic lock --from-env-file=/dev/stdin
#
# To change the password, update the Secret in three steps. In one step, new pods could not log in to the old nodes.
#
#     1. password=OLD spare=NEW  Run `kubectl rollout restart statefulset/lock`, and wait for `rollout status`.
#     2. password=NEW spare=OLD  Wait until the jobs that started with the old password have ended.
#     3. password=NEW spare=NEW  Restart the nodes again.
apiVersion: v1
kind: Service
metadata:
  name: lock
spec:
  # The service has no common address, because clients must reach each node by its own name.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: lock
  ports:
    - port: 6379
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lock
spec:
  serviceName: lock
  replicas: 5
  podManagementPolicy: Parallel
  # A new pod has a new address, and the cluster's DNS may serve the old one for 30 s. With restart_guard = "trust-aof",
  # check that your cluster's updates obey this pause, since some versions of Kubernetes ignore it for parallel pods.
  minReadySeconds: 30
  selector:
    matchLabels:
      app: lock
  template:
    metadata:
      labels:
        app: lock
    spec:
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app: lock
              topologyKey: kubernetes.io/hostname
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: valkey
          image: docker.io/valkey/valkey:9.1-alpine
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # The server reads its settings from standard input, because anyone on the machine can see its arguments.
          # Hashes need no quoting, whatever characters the passwords have.
          args:
            - sh
            - -c
            - |
              digest() { printf %s "$1" | sha256sum | cut -c 1-64; }
              exec valkey-server - <<EOF
              user default on #$(digest "$PASSWORD") #$(digest "$SPARE") allkeys allchannels allcommands
              appendonly yes
              save ""
              maxmemory 64mb
              maxmemory-policy noeviction
              EOF
          env:
            - name: PASSWORD
              valueFrom:
                secretKeyRef: {name: lock, key: password}
            - name: SPARE
              valueFrom:
                secretKeyRef: {name: lock, key: spare}
          ports:
            - containerPort: 6379
          readinessProbe:
            exec:
              command: [sh, -c, 'REDISCLI_AUTH="$PASSWORD" valkey-cli ping | grep -q PONG']
          resources:
            requests: {cpu: 50m, memory: 96Mi}
            limits: {memory: 192Mi}
          volumeMounts:
            - name: data
              mountPath: /data
        # A new pod is ready only once the next node may be restarted, so updates and drains wait for that. As a
        # readiness probe, the check would turn all five pods unready whenever one fails.
        - name: gate
          image: registry.example/quorumlock:1
          command: [sh, -c, 'trap exit TERM; sleep 2147483647 & wait']
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          startupProbe:
            exec:
              command: [quorumlock, check, --restart, --wait, 5m]
            timeoutSeconds: 360
            failureThreshold: 1000
          env:
            - name: LOCK_PASSWORD
              valueFrom:
                secretKeyRef: {name: lock, key: password}
          volumeMounts:
            - name: quorumlock
              mountPath: /etc/quorumlock
      volumes:
        - name: quorumlock
          configMap:
            name: quorumlock
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
---
# Draining machines takes one node at a time. The next one waits until the new pod is ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lock
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: lock
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorumlock
data:
  quorumlock.toml: |
    nodes = [
        { url = "redis://lock-0.lock:6379", password_env = "LOCK_PASSWORD" },
        { url = "redis://lock-1.lock:6379", password_env = "LOCK_PASSWORD" },
        { url = "redis://lock-2.lock:6379", password_env = "LOCK_PASSWORD" },
        { url = "redis://lock-3.lock:6379", password_env = "LOCK_PASSWORD" },
        { url = "redis://lock-4.lock:6379", password_env = "LOCK_PASSWORD" },
    ]
    ttl = "30s"
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: nightly
spec:
  # The command below repeats the schedule and the time zone, so that all clusters agree on which run is due.
  # --schedule follows cron, and also accepts Kubernetes' 0/5, and ? in the day fields. Three cases differ:
  #
  # - If both day fields are set and one is a step such as */2, --schedule needs both to match, and Kubernetes either.
  #   Write the step as a range, such as 1-31/2.
  # - For a time in the hour that summer time skips, --schedule has a tick at the end of that hour, but Kubernetes
  #   starts no job. Use UTC, or another hour.
  # - --schedule refuses "@every 1h". Use --once-per 1h.
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  # The lock keeps other jobs out; this only keeps pods from piling up.
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A retried pod counts for the same scheduled time, and waits two minutes or more for the old pod's lock. If you
      # raise terminationGracePeriodSeconds above that, raise the setting `wait` to a quarter of it.
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          # TERM reaches the job through quorumlock, which keeps the lock until the job is gone.
          terminationGracePeriodSeconds: 60
          securityContext:
            runAsNonRoot: true
            # The image's user "nobody". Kubernetes can verify only a number.
            runAsUser: 65534
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: nightly
              image: registry.example/quorumlock:1
              command:
                - quorumlock
                - run
                - --schedule
                - "0 3 * * *"
                - --time-zone
                - Europe/Berlin
                # A run that hangs is stopped within this time. A pod in another cluster then takes over, as it does
                # after any failure.
                - --max-hold
                - 2h
                - nightly
                - --
                - sh
                - -c
                - echo "the nightly work"
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
              resources:
                requests: {cpu: 50m, memory: 32Mi}
                limits: {memory: 128Mi}
              env:
                - name: QUORUMLOCK_CONFIG
                  value: /etc/quorumlock/quorumlock.toml
                - name: LOCK_PASSWORD
                  valueFrom:
                    secretKeyRef: {name: lock, key: password}
              volumeMounts:
                - name: quorumlock
                  mountPath: /etc/quorumlock
          volumes:
            - name: quorumlock
              configMap:
                name: quorumlock
