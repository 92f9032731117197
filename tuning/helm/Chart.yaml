apiVersion: v2
name: thalweg
description: A distributed commit log that speaks the Kafka protocol
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.31.0-0"
