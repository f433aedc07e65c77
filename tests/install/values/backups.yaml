replicaCount: 3
backup: {schedule: "@daily"}
diagnosticMode: {enabled: true}
