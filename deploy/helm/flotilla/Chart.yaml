apiVersion: v2
name: flotilla
description: A replicated, Prometheus-compatible metrics service
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [metrics, monitoring, prometheus]
