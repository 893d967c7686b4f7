# A three-node Leasehold cluster with TLS and access tokens:
#
#   kubectl create namespace locks
#   leasehold secret > secret
#   kubectl -n locks create secret generic leasehold-secret --from-file=secret
#   kubectl apply --filename leasehold.yaml
#   kubectl -n locks exec leasehold-0 -- leasehold cluster init --timeout 3m     (only if it has never served)
#
# Clients connect to leasehold.locks: port 7400 for gRPC, 7402 for HTTP and the console, and 7403 for Redis.
#
# Change the image and the disk size before you apply it. For another namespace, replace `locks` everywhere, also in
# `peers`. See docs/kubernetes.md for details.
#
# Rendered from the Helm chart in deploy/kubernetes/leasehold by `tests/run check/chart --renew`.

# Unless the cluster has a secret (docs/security.md), anyone who reaches the peer port can write to the log.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: leasehold
  namespace: locks
  labels:
    app: leasehold
    app.kubernetes.io/name: leasehold
    app.kubernetes.io/instance: leasehold
spec:
  podSelector:
    matchLabels:
      app: leasehold
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 7400}, {port: 7402}, {port: 7403}]
  - ports: [{port: 7401}]
    from:
    - podSelector:
        matchLabels:
          app: leasehold
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leasehold
  namespace: locks
  labels:
    app: leasehold
    app.kubernetes.io/name: leasehold
    app.kubernetes.io/instance: leasehold
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: leasehold
---
# The size is not part of the pod template, so that scaling restarts no pod. A pod reads `peers` when it starts, and
# follows `size` while it runs: it removes the nodes that a scale-down has stopped. Change both with `replicas`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: leasehold-members
  namespace: locks
  labels:
    app: leasehold
    app.kubernetes.io/name: leasehold
    app.kubernetes.io/instance: leasehold
data:
  size: "3"
  peers: 1=leasehold-0.leasehold-nodes.locks.svc:7401,2=leasehold-1.leasehold-nodes.locks.svc:7401,3=leasehold-2.leasehold-nodes.locks.svc:7401
---
apiVersion: v1
kind: Service
metadata:
  name: leasehold
  namespace: locks
  labels:
    app: leasehold
    app.kubernetes.io/name: leasehold
    app.kubernetes.io/instance: leasehold
spec:
  selector:
    app: leasehold
  ports:
  - {name: grpc, port: 7400}
  - {name: http, port: 7402}
  - {name: redis, port: 7403}
---
# DNS names for peer discovery. Nodes need them before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: leasehold-nodes
  namespace: locks
  labels:
    app: leasehold
    app.kubernetes.io/name: leasehold
    app.kubernetes.io/instance: leasehold
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: leasehold
  ports:
  - {name: peer, port: 7401}
  - {name: http, port: 7402}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leasehold
  namespace: locks
  labels:
    app: leasehold
    app.kubernetes.io/name: leasehold
    app.kubernetes.io/instance: leasehold
spec:
  replicas: 3
  serviceName: leasehold-nodes
  # An ordered start would hang: the first node cannot become ready without a second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: leasehold
  template:
    metadata:
      labels:
        app: leasehold
        app.kubernetes.io/name: leasehold
        app.kubernetes.io/instance: leasehold
    spec:
      # Service link variables would begin with LEASEHOLD_, and collide with the settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        # Remove these three ids where the platform assigns them, as OpenShift does.
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # The wait of the preStop hook, plus 30 s for the shutdown.
      terminationGracePeriodSeconds: 3630
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                app: leasehold
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: leasehold
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      containers:
      - name: leasehold
        image: leasehold:0.7.0
        imagePullPolicy: IfNotPresent
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        args:
        - serve
        # leasehold-0 is node 1.
        - --node-id=hostname
        - --peers=$(PEERS)
        # For nodes that you add later.
        - --join
        - --data-dir=/var/lib/leasehold
        # [::] covers IPv4 and IPv6. On a machine without IPv6, the node uses 0.0.0.0.
        - --listen=[::]:7400
        - --peer-listen=[::]:7401
        - --http-listen=[::]:7402
        - --redis-listen=[::]:7403
        - --dapr-store=lockstore
        env:
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - {name: NODES, value: leasehold-nodes.$(NAMESPACE).svc}
        - name: PEERS
          valueFrom: {configMapKeyRef: {name: leasehold-members, key: peers}}
        - {name: LEASEHOLD_CLUSTER_SIZE_FILE, value: /etc/leasehold/members/size}
        # Also read by `leasehold` when it runs in this container.
        - {name: LEASEHOLD_SECRET_FILE, value: /etc/leasehold/cluster/secret}
        ports:
        - {name: grpc, containerPort: 7400}
        - {name: peer, containerPort: 7401}
        - {name: http, containerPort: 7402}
        - {name: redis, containerPort: 7403}
        # A rolling update deletes a pod even if another one is down, and ignores the disruption budget.
        # This keeps the node running for as long as the quorum needs it.
        lifecycle:
          preStop:
            exec:
              command: [leasehold, cluster, can-stop, "--endpoints=127.0.0.1:7400", --wait=3600s]
        # /livez does not depend on other nodes: a node that waits for them must not be restarted.
        startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300, terminationGracePeriodSeconds: 30}
        livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6, terminationGracePeriodSeconds: 30}
        # A rolling update continues with the next node once this one is a member and has caught up.
        readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 1Gi
        volumeMounts:
        - {name: data, mountPath: /var/lib/leasehold}
        - {name: members, mountPath: /etc/leasehold/members, readOnly: true}
        - {name: secret, mountPath: /etc/leasehold/cluster, readOnly: true}
      volumes:
      - name: members
        configMap: {name: leasehold-members}
      - name: secret
        secret:
          secretName: leasehold-secret
          defaultMode: 0440
          items:
          - {key: secret, path: secret}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 8Gi}}
