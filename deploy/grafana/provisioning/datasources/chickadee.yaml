# Optional: the dashboards work with any Prometheus data source that Grafana already has.
# The Prometheus that scrapes the nodes. `timeInterval` is its scrape interval: the dashboards take their
# rates over four of them.
apiVersion: 1
datasources:
  - name: Chickadee
    uid: chickadee-prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    jsonData:
      timeInterval: 10s
