# A whole cluster on one machine, for trying Towpath out. It has no logins, so its ports are open on 127.0.0.1 only.
name: towpath

x-towpath: &towpath
  # The image is built here. One of this name in a registry would be somebody else's.
  image: towpath
  pull_policy: never
  restart: unless-stopped
  read_only: true
  # Java libraries unpack native code there.
  tmpfs: ["/tmp:exec"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s

x-group: &group
  TOWPATH_PEER_ADDRESS: 0.0.0.0:7084
  TOWPATH_INITIAL_MEMBERS: 1=node-1:7084/7083,2=node-2:7084/7083,3=node-3:7084/7083

x-worker: &worker
  <<: *towpath
  command: [towpath-worker, /etc/towpath/worker.properties]
  # The object storage sink keeps waiting records in temporary files, which would be memory in /tmp.
  environment: { TMPDIR: /var/lib/towpath }
  depends_on: [kafka, node-1, node-2, node-3]
  volumes:
    - ./worker.properties:/etc/towpath/worker.properties:ro
    - ./plugins:/usr/share/towpath/plugins:ro
    - files:/var/lib/towpath

services:
  kafka:
    image: apache/kafka:4.3.1
    restart: unless-stopped
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["kafka:/var/lib/kafka/data"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_LISTENERS: HOST://:9092,INSIDE://:9094,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,INSIDE://kafka:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1

  node-1:
    <<: *towpath
    environment: { <<: *group, TOWPATH_NODE_ID: 1, TOWPATH_ADVERTISED_HOST: node-1 }
    volumes: ["node-1:/var/lib/towpath"]
    ports: ["127.0.0.1:8083:8083", "127.0.0.1:7083:7083"]
  node-2:
    <<: *towpath
    environment: { <<: *group, TOWPATH_NODE_ID: 2, TOWPATH_ADVERTISED_HOST: node-2 }
    volumes: ["node-2:/var/lib/towpath"]
  node-3:
    <<: *towpath
    environment: { <<: *group, TOWPATH_NODE_ID: 3, TOWPATH_ADVERTISED_HOST: node-3 }
    volumes: ["node-3:/var/lib/towpath"]

  worker-1: { <<: *worker, hostname: worker-1 }
  worker-2: { <<: *worker, hostname: worker-2 }

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../grafana/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/towpath.json
    volumes:
      - ./datasource.yml:/etc/grafana/provisioning/datasources/towpath.yml:ro
      - ../grafana/towpath.json:/etc/grafana/towpath.json:ro

volumes: { kafka: {}, node-1: {}, node-2: {}, node-3: {}, files: {} }
