route:
  receiver: make-demo
  group_by: [alertname]
  group_wait: 5s
  group_interval: 10s
receivers:
  - name: make-demo
    webhook_configs:
      - url: http://127.0.0.1:9479/
