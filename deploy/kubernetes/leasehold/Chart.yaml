apiVersion: v2
name: leasehold
description: A Raft-replicated lock service
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.25.0-0"
