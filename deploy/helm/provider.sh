#!/bin/sh
# Scales the StatefulSet of a cluster with built-in replication, and deletes pods whose nodes have left:
#   quipu cluster autoscale --min 3 --max 9 --provider deploy/helm/provider.sh
# Install the chart with autoscaling.mode=external. If its release is not called quipu, set RELEASE.
# A StatefulSet always removes its last pod, which is the newest node.
set -eu
name=${RELEASE:-quipu}
pods=$(kubectl get statefulset "$name" --output 'jsonpath={.spec.replicas}')
case "$1" in
  add)
    kubectl scale statefulset "$name" --replicas "$((pods + 1))" >&2
    echo "$name-$pods"
    ;;
  remove)
    number=${2#"$name"-}
    case "$number" in
      '' | *[!0-9]*)
        echo "$2 is not a pod of the StatefulSet $name; stop its machine yourself" >&2
        exit 1
        ;;
    esac
    last=$((pods - 1))
    if [ "$number" -lt "$last" ]; then
      echo "$2 has left the cluster, but its pod can be removed only after $name-$last, which is the last one" >&2
      exit 1
    fi
    # An earlier, failed call may already have done some of these steps.
    if [ "$number" -eq "$last" ]; then kubectl scale statefulset "$name" --replicas "$last" >&2; fi
    if [ -n "$(kubectl get pod "$2" --ignore-not-found --output name)" ]; then
      kubectl wait --for delete "pod/$2" --timeout 120s >&2
    fi
    # The node's data has moved to other nodes. A future node with this name must start with an empty disk.
    kubectl delete persistentvolumeclaim "data-$2" --ignore-not-found >&2
    ;;
esac
