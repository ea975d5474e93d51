apiVersion: 1
providers:
  - name: Flotilla
    type: file
    disableDeletion: true
    allowUiUpdates: false
    options:
      path: /var/lib/grafana/dashboards
