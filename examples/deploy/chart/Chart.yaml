apiVersion: v2
name: quorate
description: A Python task queue on Kafka, coordinated by its own Raft group
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.30.0-0"
