#!/bin/bash
# Brings the pods of store.yaml to their newest template, one at a time, and only while the set can spare a member.
#
# Usage: rollout.sh, after `kubectl apply`. KUBECTL may add options, such as "kubectl --namespace store". PATIENCE is the number of
# seconds that one step may take (default 900). After a failure, mend the cause or apply the earlier template, and run it again.
set -euo pipefail
read -ra kubectl <<<"${KUBECTL:-kubectl}"
patience=${PATIENCE:-900}

# Asks the members themselves. Kubernetes learns only after several probes that one of them has failed.
can_spare_one() {
    "${kubectl[@]}" exec "$1" -- rsl monitor --ready-for-swap 127.0.0.1:4101
}

# Unlike a deletion, an eviction obeys the disruption budget, so it cannot take a second member while a node is drained.
evict() {
    echo "replacing $1"
    "${kubectl[@]}" create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - >/dev/null <<<"{
        \"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}"
}

# Replaces one pod, or ends the script when none is left. It fails if the rollout has to wait.
step() {
    local state pods namespace replicas wanted seen newest pod revision ready deleted
    local -i working=0
    local old_working='' old_broken=''
    state=$("${kubectl[@]}" get statefulset store --output \
        'jsonpath={.metadata.namespace} {.spec.replicas} {.metadata.generation} {.status.observedGeneration} {.status.updateRevision}') || return
    read -r namespace replicas wanted seen newest <<<"$state"
    [[ $wanted == "$seen" ]] || { echo "the controller has not seen the new template yet"; return 1; }
    pods=$("${kubectl[@]}" get pods --selector app=store --no-headers --output \
        'custom-columns=N:.metadata.name,V:.metadata.labels.controller-revision-hash,R:.status.conditions[?(@.type=="Ready")].status,D:.metadata.deletionTimestamp') || return
    while read -r pod revision ready deleted; do
        [[ -n $pod && ${deleted:-<none>} == '<none>' ]] || continue
        if [[ $ready == True ]]; then
            working+=1
            [[ $revision == "$newest" ]] || old_working=${old_working:-$pod}
        else
            [[ $revision == "$newest" ]] || old_broken=${old_broken:-$pod}
        fi
    done <<<"$pods"
    if [[ -n $old_broken ]]; then
        # The set does not count on it, and the new template may be its cure. The budget would refuse an eviction while others fail too.
        echo "replacing $old_broken"
        "${kubectl[@]}" delete pod "$old_broken" --wait=false >/dev/null
    elif ((working < replicas)); then
        echo "$working of $replicas pods are ready"
        return 1
    elif [[ -n $old_working ]]; then
        can_spare_one "$old_working" && evict "$old_working"
    else
        echo "all pods have the newest template, and are ready"
        exit 0
    fi
}

while true; do
    SECONDS=0
    until step; do
        ((SECONDS < patience)) || { echo "the rollout stops here: it has waited for $patience s" >&2; exit 1; }
        sleep 2
    done
done
