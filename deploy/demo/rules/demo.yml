groups:
  - name: node
    interval: 5s
    rules:
      - alert: ExporterRestarted
        expr: time() - process_start_time_seconds{job="node"} < 120
        for: 10s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} started less than two minutes ago"
      - alert: TargetDown
        expr: up == 0
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
