apiVersion: v2
name: redrive
description: A Kafka-native retry-topic stream processor. Every record gets exactly one durable fate.
type: application
version: 0.1.0
appVersion: 0.1.0
# A pod learns its instance from the label of its index.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, retry, dead-letter, exactly-once]
