#!/usr/bin/env bash
# Runs the scripts beside another application whose project name the shell exports, and fails if they change it.
set -euxo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

PORT=$1 WORK=$(mktemp -d)
export COMPOSE_PROJECT_NAME=${TEST_PREFIX:?}-shop COMPOSE_REMOVE_ORPHANS=true QUORUMLOCK_CLUSTER=compose
COMPOSE=(docker compose)
docker compose version || COMPOSE=(docker-compose)
shop() { "${COMPOSE[@]}" -f "$WORK/shop.yml" "$@"; }
trap 'scripts/cluster down || true; shop down -v -t 0; rm -r "$WORK"' EXIT

# Only the cluster on the default ports shares the project, so this copy gets other default ports.
mkdir "$WORK/clone" && cd "$WORK/clone"
cp -r "$ROOT"/{scripts,docker-compose.yml} .
sed -i "s/7101/$PORT/" scripts/cluster

cat >"$WORK/shop.yml" <<TEXT
services:
  db: { image: "$(node_image)", command: valkey-server, volumes: [/data, "node2:/more"] }
  node1: { image: "$(node_image)", command: valkey-server, volumes: ["node1:/data"] }
volumes: { node1: {}, node2: {} }
TEXT

inventory() {
    local filter=(--filter "name=$COMPOSE_PROJECT_NAME")
    docker ps -a "${filter[@]}" --format '{{.ID}} {{.State}}' &&
        docker volume ls -q "${filter[@]}" &&
        docker network ls -q "${filter[@]}"
}

# The application has a service with the name of a node.
shop up -d
BEFORE=$(inventory)
# These are the set-up and the clean-up of scripts/demo.
bash -ec '. scripts/lib.sh; own_cluster $0; scripts/cluster up' "$((PORT + 5))"
for words in up 'kill 1' 'pause 1' 'restart 1 --empty' 'compose down' down; do
    if xargs scripts/cluster <<<"$words"; then die "$words was not refused"; fi
done
[ "$(inventory)" = "$BEFORE" ]

# Without that service, the application still has volumes with the names of nodes, one of them unused.
shop rm --stop --force node1
BEFORE=$(inventory)
if scripts/cluster up; then die "up was not refused"; fi
if scripts/cluster down; then die "down left volumes that may be the nodes', and succeeded"; fi
[ "$(inventory)" = "$BEFORE" ]

# Without such names, the nodes can share the project. The name of an unused volume only ends like a node's.
shop down -v -t 0
sed -i 's/node\([12]\)/cache_node\1/g' "$WORK/shop.yml"
shop up -d
shop rm --stop --force cache_node1
BEFORE=$(inventory)
scripts/cluster up
scripts/cluster restart 1 --empty
scripts/cluster down
[ "$(inventory)" = "$BEFORE" ]
