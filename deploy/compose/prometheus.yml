global:
  scrape_interval: 15s
  external_labels:
    cluster: compose
    __replica__: ${REPLICA}

scrape_configs:
  - job_name: flotilla
    static_configs:
      - targets: ["node1:9480", "node2:9480", "node3:9480"]
  - job_name: prometheus
    static_configs:
      - targets: ["agent:9090", "agent-b:9090"]
  - job_name: node
    static_configs:
      - targets: ["node-exporter:9100"]

remote_write:
  - url: http://flotilla:9480/api/v1/write
