#!/bin/sh
# Replaces the outdated pods of the StatefulSet, one at a time. Arguments go to kubectl: rollout.sh --namespace chat
#
# Pods are evicted, not deleted, so the API server refuses to take down a ready pod while another is unready
# (disruption-budget.yaml). The script then waits. It is safe to interrupt it and to run it again.
set -eu

name=telegraft
pods=app.kubernetes.io/name=$name
ready='{.status.conditions[?(@.type=="Ready")].status}'

# Without the budget, every eviction would succeed.
namespace=$(kubectl "$@" get poddisruptionbudget $name -o 'jsonpath={.metadata.namespace}')

reported=
report() {
    [ "$1" = "$reported" ] || echo "$1"
    reported=$1
}

while sleep 2; do
    fields='{.metadata.generation},{.status.observedGeneration},{.status.updateRevision}'
    fields=$fields',{.spec.replicas},{.status.updatedReplicas},{.status.availableReplicas}'
    state=$(kubectl "$@" get statefulset $name -o "jsonpath=$fields")
    IFS=, read -r generation observed revision replicas updated available <<END
$state
END
    [ "$generation" = "$observed" ] || continue
    if [ "$updated" = "$replicas" ] && [ "$available" = "$replicas" ]; then
        echo "all $replicas pods are up to date and available"
        exit 0
    fi

    # An unready pod goes first: that costs no availability, and the new revision may be its cure.
    outdated=$(kubectl "$@" get pods -l "$pods,controller-revision-hash!=$revision" \
        -o "jsonpath={range .items[*]}$ready,{.metadata.name},{.metadata.uid}{'\n'}{end}")
    IFS=, read -r is_ready pod uid <<END
$(echo "$outdated" | LC_ALL=C sort)
END
    if [ -z "$pod" ] || { [ "$is_ready" = True ] && [ "$available" != "$replicas" ]; }; then
        report "waiting: ${available:-0} of $replicas pods are available"
        continue
    fi

    eviction='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$pod'"},
        "deleteOptions": {"preconditions": {"uid": "'$uid'"}}}'
    path=/api/v1/namespaces/$namespace/pods/$pod/eviction
    if answer=$(echo "$eviction" | kubectl "$@" create --raw "$path" -f - 2>&1); then
        report "evicted $pod"
        continue
    fi
    case $answer in
        *TooManyRequests* | *Conflict* | *NotFound*) report "waiting to evict $pod: $answer" ;;
        *) echo "$answer" >&2; exit 1 ;;
    esac
done
exit 1
