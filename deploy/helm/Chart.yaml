apiVersion: v2
name: chickadee
description: "A distributed in-memory cache: any Redis client, any node"
type: application
version: 0.8.0
appVersion: 0.8.0
# The image has no shell, so the preStop hook needs the built-in sleep action.
kubeVersion: ">=1.30.0-0"
