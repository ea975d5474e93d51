global:
  # The service `mailpit` of docker-compose.yml, which has no TLS.
  smtp_smarthost: mailpit:1025
  smtp_require_tls: false
  smtp_from: Flotilla <flotilla@example.org>

route:
  receiver: mailbox
  group_by: [alertname]
  group_wait: 5s
  group_interval: 30s

receivers:
  - name: mailbox
    email_configs:
      - to: on-call@example.org
        send_resolved: true
