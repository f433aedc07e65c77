---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: zookeeper
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: zookeeper
      app.kubernetes.io/name: zookeeper
    matchExpressions: [{key: app.kubernetes.io/component, operator: In, values: [zookeeper, scaling, secrets, test, backup, backups]}]
  policyTypes: [Ingress, Egress]
  ingress:
    # Members and the jobs that scale them reach every port.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: zookeeper
              app.kubernetes.io/name: zookeeper
    - ports:
        - port: 2181
  egress:
    - {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zookeeper
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: zookeeper
      app.kubernetes.io/instance: zookeeper
      app.kubernetes.io/name: zookeeper
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: zookeeper
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: zookeeper-members
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
data:
  servers: "zookeeper-0.zookeeper-headless.default.svc.cluster.local:2888:3888::1 zookeeper-1.zookeeper-headless.default.svc.cluster.local:2888:3888::2 zookeeper-2.zookeeper-headless.default.svc.cluster.local:2888:3888::3"
  # The next upgrade reads these.
  count: "3"
  reconfig: "false"
  links: tls0/auth0/2888/3888/1/zookeeper-headless.default.svc.cluster.local/
---
apiVersion: v1
kind: Service
metadata:
  name: zookeeper
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
spec:
  sessionAffinity: None
  type: ClusterIP
  selector:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
  ports:
    - name: tcp-client
      port: 2181
      targetPort: client
---
apiVersion: v1
kind: Service
metadata:
  name: zookeeper-headless
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
  ports:
    - {name: tcp-client, port: 2181}
    - {name: tcp-follower, port: 2888}
    - {name: tcp-election, port: 3888}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zookeeper
  namespace: "default"
  labels:
    app.kubernetes.io/component: zookeeper
    app.kubernetes.io/instance: zookeeper
    app.kubernetes.io/name: zookeeper
spec:
  replicas: 3
  serviceName: zookeeper-headless
  podManagementPolicy: Parallel
  revisionHistoryLimit: 10
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/component: zookeeper
      app.kubernetes.io/instance: zookeeper
      app.kubernetes.io/name: zookeeper
  template:
    metadata:
      annotations:
        checksum/configuration: e6d38674
      labels:
        app.kubernetes.io/component: zookeeper
        app.kubernetes.io/instance: zookeeper
        app.kubernetes.io/name: zookeeper
    spec:
      serviceAccountName: zookeeper
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 1001
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: zookeeper
                  app.kubernetes.io/instance: zookeeper
                  app.kubernetes.io/name: zookeeper
              topologyKey: kubernetes.io/hostname
            weight: 100
      terminationGracePeriodSeconds: 70
      containers:
        - name: zookeeper
          image: ringkeeper:0.9.0
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 1001
            runAsNonRoot: true
            runAsUser: 1001
            seccompProfile:
              type: RuntimeDefault
          command: [ringkeeper, container]
          env:
            - name: ZOO_SERVERS
              value: zookeeper-0.zookeeper-headless.default.svc.cluster.local:2888:3888::1 zookeeper-1.zookeeper-headless.default.svc.cluster.local:2888:3888::2
                zookeeper-2.zookeeper-headless.default.svc.cluster.local:2888:3888::3
            - name: JVMFLAGS
              value: -Dzookeeper.admin.enableServer=true -Dzookeeper.admin.serverPort=8080 -Dringkeeper.stopDelayMs=15000
            - name: RINGKEEPER_FIRST_ID
              value: "1"
            - name: ZOO_4LW_COMMANDS_WHITELIST
              value: srvr, mntr, ruok
            - name: ZOO_AUTOPURGE_INTERVAL
              value: "1"
            - name: ZOO_AUTOPURGE_RETAIN_COUNT
              value: "10"
            - name: ZOO_INIT_LIMIT
              value: "10"
            - name: ZOO_LISTEN_ALLIPS_ENABLED
              value: "true"
            - name: ZOO_LOG_LEVEL
              value: INFO
            - name: ZOO_MAX_CLIENT_CNXNS
              value: "60"
            - name: ZOO_MAX_SESSION_TIMEOUT
              value: "40000"
            - name: ZOO_PORT_NUMBER
              value: "2181"
            - name: ZOO_SNAPCOUNT
              value: "100000"
            - name: ZOO_SYNC_LIMIT
              value: "5"
            - name: ZOO_TICK_TIME
              value: "2000"
          ports:
            - {name: client, containerPort: 2181}
            - {name: follower, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: http-admin, containerPort: 8080}
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /livez
              port: http-admin
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            failureThreshold: 3
            httpGet:
              path: /readyz
              port: http-admin
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          startupProbe:
            failureThreshold: 900
            httpGet:
              path: /livez
              port: http-admin
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: "/bitnami/zookeeper"}
      
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources: {requests: {storage: "8Gi"}}
