apiVersion: 1
datasources:
  - name: Flotilla
    uid: flotilla
    type: prometheus
    access: proxy
    url: http://flotilla:9480
    isDefault: true
    editable: false
    jsonData:
      httpMethod: POST
      prometheusType: Prometheus
      timeInterval: 15s
  - name: Flotilla (system)
    uid: flotilla-system
    type: prometheus
    access: proxy
    url: http://flotilla:9480/workspaces/system
    editable: false
    jsonData:
      httpMethod: POST
      prometheusType: Prometheus
      timeInterval: 15s
