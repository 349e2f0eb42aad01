# compose_config.py passes this file to `docker-compose config` to see how Compose 1 resolves two variables.
# The service is never started.
version: "3"
services:
  variables:
    image: scratch
    labels:
      project: "${COMPOSE_PROJECT_NAME:-}"
      profiles: "${COMPOSE_PROFILES:-}"
