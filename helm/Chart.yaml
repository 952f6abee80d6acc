apiVersion: v2
name: redrive
description: A Kafka-native retry-topic stream processor. It commits each record's output, retry or dead letter exactly once.
type: application
version: 0.7.0
appVersion: 0.7.0
# A pod reads its instance number from the pod-index label, which needs Kubernetes 1.28.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, retry, dead-letter, exactly-once]
