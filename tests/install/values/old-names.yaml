# As values for Bitnami's chart were written in 2021.
replicaCount: 3
image: {registry: mirror.example.com, repository: bitnami/zookeeper, tag: 3.7.0}
auth: {enabled: true, clientUser: ann, clientPassword: secret, serverUsers: "ann,bob", serverPasswords: "secret,other"}
allowAnonymousLogin: false
containerPort: 2000
service: {type: NodePort, port: 2001, nodePorts: {client: 30001}}
securityContext: {enabled: true, runAsUser: 7, fsGroup: 8}
podDisruptionBudget: {maxUnavailable: 2}
updateStrategy: RollingUpdate
rollingUpdatePartition: 1
topologySpreadConstraints: {}
metrics: {enabled: true, containerPort: 9000}
customLivenessProbe: {exec: {command: [/bin/bash, -c, echo ruok | nc localhost 2000]}}
tls: {client: {enabled: true, existingSecret: stores, keystorePassword: sesame, truststorePassword: sesame}}
