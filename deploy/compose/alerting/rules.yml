groups:
  - name: watchdog
    interval: 5s
    rules:
      - alert: Watchdog
        expr: vector(1)
        labels:
          severity: none
        annotations:
          summary: This alert always fires. It shows that rules are evaluated and notifications arrive.

  - name: targets
    interval: 15s
    rules:
      - record: job:up:avg
        expr: avg by (job) (up)
      - alert: TargetDown
        expr: up == 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: The agent cannot scrape {{ $labels.instance }} of the job {{ $labels.job }}.
