# The values have the same names as in Bitnami's ZooKeeper chart. Names from older versions of that chart also work (templates/_values.tpl).
# For more, run `ringkeeper help kubernetes` or `ringkeeper help from-bitnami`.

# For `helm template` on OpenShift, also set global.compatibility.openshift.adaptSecurityContext=force.
global: {imageRegistry: "", imagePullSecrets: [], storageClass: "", defaultStorageClass: ""}
# Objects are named RELEASE-zookeeper, as in Bitnami's chart, so that a migration keeps the Service addresses and the volumes.
nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
extraDeploy: []

image:
  registry: ""
  repository: ringkeeper
  # Defaults to the chart's appVersion.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of members. Three members tolerate one failure, and five tolerate two. 0 stops all pods, but keeps the membership.
replicaCount: 1
minServerId: 1
scaling:
  # When replicaCount changes, add or remove members by dynamic reconfiguration, without restarting the other members.
  enabled: true
  # The current number of members. If 0, the chart reads it from the cluster. Without access to the cluster, the Jobs find it themselves.
  from: 0
  # A Secret with the password of the user `super` under the key `password`. If empty, the chart creates the Secret.
  existingSecret: ""
  # The time allowed for adding or removing each member.
  timeoutSeconds: 240
  # Annotations for the pods of all the chart's Jobs.
  podAnnotations: {}

tickTime: 2000
initLimit: 10
syncLimit: 5
# The size to preallocate for each transaction log file, in KiB. If empty, the size is chosen to fit the memory limit.
preAllocSize: ""
snapCount: 100000
maxClientCnxns: 60
maxSessionTimeout: 40000
fourlwCommandsWhitelist: srvr, mntr, ruok
listenOnAllIPs: true
autopurge: {snapRetainCount: 10, purgeInterval: 1}
logLevel: INFO
# ringkeeper has no JVM, but reads the -Dname=value settings in these flags.
jvmFlags: ""
# If set, a separate volume for the journal (the transaction log) is mounted at this path.
dataLogDir: ""
# Additional zoo.cfg settings, for example {audit.enable: true}.
settings: {}
# Your own list of members (zooServers), or your own zoo.cfg as text (configuration) or in a ConfigMap (existingConfigmap).
# Setting any of the three disables `scaling`.
zooServers: ""
configuration: ""
existingConfigmap: ""
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

# A Secret with the key `secret`, from which the servers derive session passwords.
# If empty, `helm install` creates the Secret for a new ensemble. Without a Secret, the members generate their own.
existingSessionSecret: ""

# SASL authentication with DIGEST-MD5. Separate several users or passwords with commas.
auth:
  # Authentication of clients. existingSecret must have the key server-password.
  client: {enabled: false, clientUser: "", clientPassword: "", serverUsers: "", serverPasswords: "", existingSecret: ""}
  # Authentication between members. existingSecret must have the keys quorum-learner-password and quorum-server-password.
  # `mode` works like tls.quorum.mode.
  quorum: {enabled: false, mode: require, learnerUser: "", learnerPassword: "", serverUsers: "", serverPasswords: "", existingSecret: ""}

# Access rules for whole subtrees. The chart writes them into a Secret, and a change restarts the pods one at a time.
# The chart's Jobs log in as the super user, who bypasses the rules. If SASL is required, they log in as auth.client.clientUser,
# and the chart adds sasl:USER:rw to the rule of /zookeeper/config.
access:
  # `enforce` refuses the requests that the rules forbid. `report` allows these requests, but records them.
  mode: enforce
  # Digest users, as {NAME: HASH}. `ringkeeper access add-user` makes the hashes.
  users: {}
  # The permissions for each subtree. The empty list [] allows nothing.
  # Example: {"/": ["world:anyone:r"], "/billing": ["digest:billing:cdrwa"]}
  subtrees: {}
  # Alternatively, your own Secret with the whole access file under the key `access.toml`. The chart neither checks nor extends that file.
  # After you change it, run `helm upgrade` or `kubectl rollout restart`. A pod that restarts earlier gets the new file with its old mode,
  # so to change both, put the new file into a Secret with another name.
  existingSecret: ""
  # A second set of rules, which is only reported on. It works with or without the rules above, and takes the same three values.
  # To record every request for `ringkeeper access suggest`, set subtrees to {"/": []}.
  # A change restarts the pods, and a restart clears what a member has recorded.
  candidate: {users: {}, subtrees: {}, existingSecret: ""}

tls:
  client: &tls
    enabled: false
    # Whether the connecting side must present a certificate: none, want (optional) or need (required).
    auth: none
    # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it. Renewed certificates are loaded without a restart.
    existingSecret: ""
    # Instead of existingSecret, let the chart generate a CA and a certificate. The chart does so only once.
    autoGenerated: false
    # Set the following values if existingSecret contains a Java key store and trust store.
    existingSecretKeystoreKey: ""
    existingSecretTruststoreKey: ""
    keystorePassword: ""
    truststorePassword: ""
    passwordsSecretName: ""
    passwordsSecretKeystoreKey: ""
    passwordsSecretTruststoreKey: ""
  quorum:
    <<: *tls
    auth: need
    # To enable TLS in a running ensemble, run `helm upgrade` three times: with accept, then use, then require.
    mode: require

# Start the pods without a server, so that you can run offline commands on their volumes.
diagnosticMode: {enabled: false}

backup:
  # A cron schedule, for example "0 */6 * * *". If empty, no backups are taken.
  schedule: ""
  # The number of backups to keep.
  keep: 14
  size: 8Gi
  storageClass: ""
  existingClaim: ""
  # With tls.client.auth=need: a Secret with tls.crt and tls.key, which the Job presents in place of the members' certificate.
  # Set it if the members' certificate lacks the extended key usage clientAuth.
  existingTlsSecret: ""
  # Resources of the backup pod. To verify a backup, the pod needs enough memory to load all znodes.
  resources: {}

containerPorts: {client: 2181, tls: 3181, follower: 2888, election: 3888, adminServer: 8080, metrics: 9141}
livenessProbe: {enabled: true, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3}
# The threshold is high because the server opens no port while it imports Apache ZooKeeper's data.
startupProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 900}
customLivenessProbe: {}
customReadinessProbe: {}
customStartupProbe: {}
lifecycleHooks: {}
# How long a stopping pod keeps serving after its preStop hook, so that Kubernetes can first remove the pod from the Service.
# The delay is limited to half of the grace period. The default is 5, or 15 if the chart is rendered without access to the cluster.
# Without the chart's own preStop hook, which waits for DNS, the default is up to 32. See `ringkeeper help kubernetes`.
stopDelaySeconds: ""
terminationGracePeriodSeconds: 70
# When empty, 100m of CPU and 128Mi are requested, without limits.
resources: {}
podSecurityContext: {enabled: true, fsGroup: 1001, fsGroupChangePolicy: OnRootMismatch}
containerSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
serviceAccount: {create: true, name: "", annotations: {}}
automountServiceAccountToken: false
enableServiceLinks: false

# soft, hard or empty. `affinity` replaces all three presets.
podAntiAffinityPreset: soft
podAffinityPreset: ""
nodeAffinityPreset: {type: "", key: "", values: []}
# The following values apply to the members' pods. The chart excludes its Jobs and backup pods from the selectors
# in `affinity` and `topologySpreadConstraints`.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints:
priorityClassName: ""
schedulerName: ""
hostAliases: []
dnsPolicy: ""
dnsConfig: {}
podLabels: {}
podAnnotations: {}
initContainers: []
sidecars: []
extraVolumes: []
extraVolumeMounts: []

podManagementPolicy: Parallel
# Defaults to RollingUpdate.
updateStrategy:
revisionHistoryLimit: 10
# The PodDisruptionBudget. If minAvailable and maxUnavailable are both empty, one pod at a time may be evicted.
pdb: {create: true, minAvailable: "", maxUnavailable: ""}

service:
  type: ClusterIP
  ports: {client: 2181, tls: 3181}
  nodePorts: {client: "", tls: ""}
  # Removes the plaintext client port from the Service, and also closes it in the pods. This disables `scaling`.
  disableBaseClientPort: false
  clusterIP: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: Cluster
  sessionAffinity: None
  sessionAffinityConfig: {}
  annotations: {}
  extraPorts: []
  headless: {annotations: {}, servicenameOverride: ""}

networkPolicy:
  enabled: true
  # If false, clients may connect only from pods with the label RELEASE-zookeeper-client=true,
  # and from pods that ingressNSMatchLabels and ingressNSPodMatchLabels select.
  allowExternal: true
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  allowExternalEgress: true
  extraIngress: []
  extraEgress: []

persistence:
  enabled: true
  existingClaim: ""
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  annotations: {}
  labels: {}
  selector: {}
  dataLogDir: {size: 8Gi, existingClaim: "", selector: {}}

metrics:
  enabled: false
  service:
    type: ClusterIP
    port: 9141
    annotations:
      prometheus.io/scrape: "true"
      prometheus.io/port: "{{ .Values.containerPorts.metrics }}"
  serviceMonitor:
    enabled: false
    namespace: ""
    additionalLabels: {}
    jobLabel: ""
    interval: ""
    scrapeTimeout: ""
    honorLabels: false
    relabelings: []
    metricRelabelings: []
  # builtIn adds the alerts in files/alerts.yaml. These alerts cover all ensembles that a Prometheus server scrapes,
  # so enable them in only one Helm release.
  prometheusRule: {enabled: false, namespace: "", additionalLabels: {}, builtIn: true, rules: []}
  # Creates a ConfigMap with a dashboard, which Grafana's sidecar loads.
  dashboard: {enabled: false, namespace: "", labels: {grafana_dashboard: "1"}}
