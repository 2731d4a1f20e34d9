#!/bin/bash
# Tests what store.yaml relies on, in network namespaces of its own: names that resolve late, certificates from a secret, new
# addresses, SIGTERM, and a rolling restart that is paced as rollout.sh does it.
#
# Usage: rehearse.sh HTTP_STORE RSL. It needs unshare, nsenter, ip, curl and openssl.
set -euo pipefail
if [[ -z ${INSIDE:-} ]]; then
    # Every process ends with the namespace.
    INSIDE=1 exec timeout 300 unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
fi
store=$(realpath "$1") rsl=$(realpath "$2") manifest=$(realpath "$(dirname "$0")/store.yaml")
work=$(mktemp -d)
trap 'status=$?; ((status == 0)) || tail -n 20 "$work"/*.log; rm -rf "$work"' EXIT
cd "$work"
unset http_proxy HTTP_PROXY all_proxy ALL_PROXY

fail() { echo "failed: $*"; exit 1; }
until_true() {
    for _ in {1..300}; do "$@" && return; sleep 0.1; done
    fail "$*"
}

# The environment of the manifest, and its secret as the kubelet mounts it.
while IFS= read -r setting; do export "${setting?}"; done < <(sed -n 's/.*{name: \(.*\), value: "\(.*\)"}/\1=\2/p' "$manifest")
mkdir -p secret/..2026
openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=store -keyout secret/..2026/tls.key -out secret/..2026/tls.crt 2>openssl.log
ln -s ..2026 secret/..data
ln -s ..data/tls.key ..data/tls.crt secret
STORE_THUMBPRINTS=$(openssl x509 -in secret/tls.crt -noout -fingerprint -sha256 | tr -d : | cut -d= -f2)
export STORE_THUMBPRINTS RSL_TLS_CERTS=dir:$work/secret

: >hosts
echo 'hosts: files' >nsswitch.conf
mount --bind hosts /etc/hosts
mount --bind nsswitch.conf /etc/nsswitch.conf
ip link set lo up
ip link add pods type bridge
ip address add 10.77.0.1/24 dev pods
ip link set pods up

declare -a pid address
next=10
has_namespace() { [[ $(readlink "/proc/$1/ns/net") != "$(readlink /proc/self/ns/net)" ]]; }
# Each start has a new address, and the old one answers nothing.
start() {
    address[$1]=10.77.0.$((++next))
    mkdir -p "volume-$1"
    # shellcheck disable=SC2016 # The inner shell expands them.
    (cd "volume-$1" && exec unshare --net sh -c 'until ip link set eth0 up 2>/dev/null; do sleep 0.05; done
        ip link set lo up && ip address add "$0/24" dev eth0 && exec "$@"' "${address[$1]}" "$store" "store-$1") >>"store-$1.log" 2>&1 &
    pid[$1]=$!
    until_true has_namespace $!
    ip link add "pod$next" master pods up type veth peer name eth0 netns $!
}
publish() { for each in 0 1 2; do echo "${address[each]} store-$each.store"; done >hosts; }
probe() { curl --silent --fail --max-time 2 --output /dev/null "http://${address[$1]}:9464/$2"; }
can_spare_one() {
    nsenter --target "${pid[$1]}" --net "$rsl" monitor --ready-for-swap 127.0.0.1:4101 --tls-thumbprints "$STORE_THUMBPRINTS" >/dev/null
}
put() { curl --silent --fail --max-time 2 --output /dev/null -X PUT -d "$2" "http://${address[$1]}:8000/keys/colour"; }

for pod in 0 1 2; do start $pod; done
for pod in 0 1 2; do until_true probe $pod healthz; done
sleep 5
for pod in 0 1 2; do
    probe $pod healthz || fail "store-$pod would be restarted while no name resolves"
    ! probe $pod readyz || fail "store-$pod is ready while no name resolves"
done
publish
sleep 3
for pod in 0 1 2; do ! probe $pod readyz || fail "store-$pod is ready before rsl init"; done
# The last founder may have joined the other two before the command reaches it.
for pod in 0 1; do "$rsl" init "volume-$pod/data/store-$pod"; done
SECONDS=0
for pod in 0 1 2; do until_true probe $pod readyz; done
echo "all are ready $SECONDS s after rsl init"
curl --silent "http://${address[0]}:9464/metrics" | grep '^rsl_tls{.* 1$' >/dev/null || fail "TLS is off"

for pod in 2 1 0; do
    until_true put $(((pod + 1) % 3)) "before $pod"
    until_true can_spare_one $pod
    kill -TERM "${pid[pod]}"
    wait "${pid[pod]}" || fail "store-$pod has ended with code $?"
    # The other two are a majority only if the last restarted one counts.
    until_true put $(((pod + 1) % 3)) "without $pod"
    ((pod != 2)) || ! can_spare_one $(((pod + 1) % 3)) || fail "a rollout would take a second member"
    start $pod
    publish
    SECONDS=0
    until_true probe $pod readyz
    echo "store-$pod is ready at its new address after $SECONDS s"
    [[ $(curl --silent --max-time 10 "http://${address[pod]}:8000/keys/colour") == "without $pod" ]] || fail "store-$pod has an old value"
done
cd volume-0
"$rsl" member list data/store-0 --tls-thumbprints "$STORE_THUMBPRINTS"
"$rsl" backup data/store-0 ../backup --on store-0 --tls-thumbprints "$STORE_THUMBPRINTS"
echo passed
