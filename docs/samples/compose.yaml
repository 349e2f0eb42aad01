# A group of identical containers: docker compose up -d
# The votes are stored in the containers. Compose replaces them all at once when their image or settings change,
# so run `docker compose down` first. The new containers then form a new cluster, in which terms start again.
services:
  node:
    build: .
    deploy:
      # Change the size here. After --scale, the next plain `up` would remove the extra containers at once.
      replicas: 3
    environment:
      # Docker resolves the service's name to all of its containers.
      SERF_JOIN: node
      # This must exceed half of the containers that start together.
      POLITY_EXPECT: "3"
    secrets:
      - source: serf
        target: /etc/serf/serf.json
    restart: unless-stopped
    # The time for your application to stop, and for running jobs to finish.
    stop_grace_period: 30s

secrets:
  serf:
    # {"encrypt_key": "..."}, with a key that no other group uses.
    file: serf.json
