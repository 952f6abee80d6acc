# High availability: processing continues when a node or a zone fails. Pass this file before your own values:
#   helm install shop ./helm -f helm/values-ha.yaml -f shop.yaml
replicas: 3
hpa:
  minReplicas: 3
keda:
  minReplicas: 3
staticMembership: true
resources:
  requests:
    cpu: "1"
    memory: 1Gi
  limits:
    memory: 1Gi
spread:
  nodes: DoNotSchedule
  zones: DoNotSchedule
