# Three nodes with TLS on one machine. See docs/operations/containers.md.
name: telegraft

x-container: &container
  image: telegraft
  pull_policy: never
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits:
    nofile: 65536
  depends_on:
    certs:
      condition: service_completed_successfully

x-environment: &environment
  TELEGRAFT_CLUSTER: chat
  TELEGRAFT_PEERS: '{"1": "node1:9101", "2": "node2:9101", "3": "node3:9101"}'
  TELEGRAFT_PEER_URLS: '{"1": "https://node1:8101", "2": "https://node2:8101", "3": "https://node3:8101"}'
  TELEGRAFT_PEER_CA: /srv/certs/ca.pem
  # For commands that are run in the containers.
  TELEGRAFT_URL: https://node1:8101,https://node2:8101,https://node3:8101
  TELEGRAFT_CA: /srv/certs/ca.pem

services:
  # Creates the CA and any missing node certificate, then exits.
  certs:
    <<: *container
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    pull_policy: build
    network_mode: none
    healthcheck:
      disable: true
    entrypoint: [sh, -ec]
    command:
      - |
        for id in 1 2 3; do
          test -e /srv/certs/node-$$id.pem || telegraft certs --dir /srv/certs chat $$id=node$$id
        done
    volumes:
      - certs:/srv/certs

  node1:
    <<: *node
    environment:
      <<: *environment
      TELEGRAFT_NODE_ID: "1"
      TELEGRAFT_ADVERTISE_PEER: node1:9101
      TELEGRAFT_PEER_CERTIFICATE: /srv/certs/node-1.pem
      TELEGRAFT_HTTP_CERTIFICATE: /srv/certs/node-1.pem
    ports: ["127.0.0.1:8101:8101"]
    volumes:
      - node1:/var/lib/telegraft
      - certs:/srv/certs:ro

  node2:
    <<: *node
    environment:
      <<: *environment
      TELEGRAFT_NODE_ID: "2"
      TELEGRAFT_ADVERTISE_PEER: node2:9101
      TELEGRAFT_PEER_CERTIFICATE: /srv/certs/node-2.pem
      TELEGRAFT_HTTP_CERTIFICATE: /srv/certs/node-2.pem
    ports: ["127.0.0.1:8102:8101"]
    volumes:
      - node2:/var/lib/telegraft
      - certs:/srv/certs:ro

  node3:
    <<: *node
    environment:
      <<: *environment
      TELEGRAFT_NODE_ID: "3"
      TELEGRAFT_ADVERTISE_PEER: node3:9101
      TELEGRAFT_PEER_CERTIFICATE: /srv/certs/node-3.pem
      TELEGRAFT_HTTP_CERTIFICATE: /srv/certs/node-3.pem
    ports: ["127.0.0.1:8103:8101"]
    volumes:
      - node3:/var/lib/telegraft
      - certs:/srv/certs:ro

volumes:
  certs:
  node1:
  node2:
  node3:
