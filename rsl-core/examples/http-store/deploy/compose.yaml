# Three members of the HTTP store on one machine. They need the image of the Containerfile. Then, in this directory:
#   mkdir -m 700 private && mkdir -m 755 private/store && openssl rand -base64 32 >private/store/secret && chmod 644 private/store/secret
#   docker compose up -d
#   for id in 1 2; do docker compose exec store-$id rsl init data/$id; done    # a majority, which the third joins
#   curl --retry 5 -X PUT -d red 127.0.0.1:8001/keys/colour
#
# Run `rsl init` by hand, and only when the set is new. If a script ran it at each start, lost volumes would become an empty set that
# acknowledges writes. The directory `private` protects the secret, because Compose cannot give the file to the members' user.
# The members mount the secret's directory, because a file that is mounted alone keeps its old content when you replace it.
# The mount must be read-only, or a member refuses the file's mode.
#
# A backup, and its restore after `docker compose down --volumes`. Afterwards, `docker compose up -d` needs no `rsl init`:
#   rsl() { docker compose run --rm --user 0 --volume "$PWD/private:/private" --entrypoint rsl "$@"; }
#   rsl store-1 backup store-1:4100 /private/monday.backup
#   for id in 1 2 3; do rsl store-$id restore /private/monday.backup --into data --id $id --token tuesday \
#       --members 1@store-1:4100,2@store-2:4100,3@store-3:4100; done
x-secret: &secret ./private/store:/etc/store:ro

x-member: &member
  image: http-store:1
  restart: always
  read_only: true
  mem_limit: 512m
  environment:
    STORE_HOSTS: 1@store-1 2@store-2 3@store-3
    STORE_PROBES: 0.0.0.0:9464
    RSL_SECRET_FILE: /etc/store/secret

services:
  store-1:
    <<: *member
    command: ["1"]
    volumes: ["data-1:/var/lib/store", *secret]
    ports: ["127.0.0.1:8001:8000"]
  store-2:
    <<: *member
    command: ["2"]
    volumes: ["data-2:/var/lib/store", *secret]
    ports: ["127.0.0.1:8002:8000"]
  store-3:
    <<: *member
    command: ["3"]
    volumes: ["data-3:/var/lib/store", *secret]
    ports: ["127.0.0.1:8003:8000"]

volumes:
  data-1:
  data-2:
  data-3:
