# Three nodes, Prometheus and Grafana on one host, to try things out. In this folder:
#
#   docker compose build
#   docker run --rm chickadee keygen >secret
#   echo "a password" >password
#   chown 65532 secret password && chmod 400 secret password
#   docker compose up --detach --wait
#   docker compose exec node1 chickadee members
#
# Clients may use any of 127.0.0.1:6379 to 6381. Status page: http://127.0.0.1:9401 to 9403. Grafana:
# http://127.0.0.1:3000. Redis Cluster clients are given addresses of the containers' network, so they
# must run in it.
name: chickadee

x-node: &node
  image: chickadee
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  environment:
    CHICKADEE_CLUSTER_NAME: compose
    CHICKADEE_CLUSTER_JOIN: node1,node2,node3
    CHICKADEE_MEMORY_LIMIT: 256MiB
  secrets: [secret, password]
  # 1.25 times memory.limit, plus client.buffers_limit (128 MiB here), plus 150 MB for the process.
  mem_limit: 600m
  # A node that has left the cluster must not be started again.
  restart: on-failure
  # A node that is killed writes no snapshot. Allow a minute, and a second for each 10 MiB of memory.limit.
  stop_grace_period: 90s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:9401:9400"]
    volumes: ["node1:/var/lib/chickadee"]
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:9402:9400"]
    volumes: ["node2:/var/lib/chickadee"]
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:9403:9400"]
    volumes: ["node3:/var/lib/chickadee"]

  prometheus:
    image: prom/prometheus:v3.5.0
    ports:
      - 127.0.0.1:9090:9090
      # Grafana's port: Grafana shares this network.
      - 127.0.0.1:3000:3000
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yml:/etc/prometheus/rules.yml:ro
      - prometheus:/prometheus
  grafana:
    image: grafana/grafana:12.1.0
    # Its data source is the one for a single host: Prometheus at 127.0.0.1:9090.
    network_mode: service:prometheus
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana:/var/lib/grafana/dashboards/chickadee:ro

secrets:
  secret:
    file: ./secret
  password:
    file: ./password

volumes:
  node1:
  node2:
  node3:
  prometheus:
