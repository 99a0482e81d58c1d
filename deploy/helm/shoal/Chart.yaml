apiVersion: v2
name: shoal
description: A peer-to-peer HTTP content cache, its operator, and optionally a cluster
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.33.0-0"
keywords: [cache, cdn, http, peer-to-peer, registry-mirror]
