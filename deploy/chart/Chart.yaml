apiVersion: v2
name: ringkeeper
description: A coordination service that replaces Apache ZooKeeper. Takes the values of Bitnami's ZooKeeper chart.
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.25.0-0"
keywords: [zookeeper, coordination]
