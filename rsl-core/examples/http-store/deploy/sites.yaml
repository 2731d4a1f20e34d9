# The HTTP store at two sites, with a small witness at a third: the layout 1+1+1 of docs/SITES.md. Here all three run on one
# machine, so that you can try it. They need the image of the Containerfile. Then, in this directory:
#   mkdir -m 700 private && mkdir -m 755 private/store && openssl rand -base64 32 >private/store/secret && chmod 644 private/store/secret
#   export COMPOSE_FILE=sites.yaml COMPOSE_PROJECT_NAME=sites
#   docker compose up -d
#   for id in 1 2; do docker compose exec store-$id rsl init data/$id; done    # a majority, which the witness joins
#   curl --retry 5 -X PUT -d red 127.0.0.1:8001/keys/colour
#   docker compose kill store-1 && curl --retry 5 127.0.0.1:8002/keys/colour
#   docker compose start store-1                                               # the lead returns to it
#
# What compose.yaml says about `rsl init`, the secret and backups holds here too. The witness stores all data, so protect its
# volume like the others. Its memory does not grow with the state.
x-secret: &secret ./private/store:/etc/store:ro

x-environment: &environment
  STORE_HOSTS: 1@store-1 2@store-2 3@store-3/#witness
  STORE_PROBES: 0.0.0.0:9464
  RSL_SECRET_FILE: /etc/store/secret

x-member: &member
  image: http-store:1
  restart: always
  read_only: true
  mem_limit: 512m
  environment: *environment

services:
  store-1:
    <<: *member
    command: ["1"]
    environment:
      <<: *environment
      RSL_LEAD_PRIORITY: 2
    volumes: ["data-1:/var/lib/store", *secret]
    ports: ["127.0.0.1:8001:8000"]
  store-2:
    <<: *member
    command: ["2"]
    volumes: ["data-2:/var/lib/store", *secret]
    ports: ["127.0.0.1:8002:8000"]
  store-3:
    <<: *member
    entrypoint: ["rsl", "witness", "data", "--id=3", "--probes=0.0.0.0:9464"]
    command: ["--members=1@store-1:4100,2@store-2:4100,3@store-3:4100/#witness"]
    mem_limit: 64m
    volumes: ["data-3:/var/lib/store", *secret]

volumes:
  data-1:
  data-2:
  data-3:
