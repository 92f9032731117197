#!/bin/sh
# Adds the flags that differ between the pods of a StatefulSet, and starts the broker.
set -eu

# The kubelet updates this file in a running pod, so the brokers start when the maintenance ends.
is_in_maintenance() { grep -qsx -e all -e "$NODE_ID" /etc/thalweg/config/maintenance; }

if is_in_maintenance; then
    echo "This pod is in maintenance, and starts no broker. Its volume is at /data." >&2
    # The first process of a container ignores signals for which it has no handler.
    trap 'exit 0' TERM
    while is_in_maintenance; do sleep 1; done
    trap - TERM
fi

read -r join_node </etc/thalweg/config/join-node
if [ "$join_node" -gt 0 ] && [ "$join_node" != "$NODE_ID" ] && [ ! -e /data/manifest.toml ]; then
    set -- "$@" "--peer-address=$POD.$DOMAIN:9192" "--join=${POD%-*}-$join_node.$DOMAIN:9192"
elif [ "$NODE_ID" -le "$INITIAL_NODES" ] && [ "$INITIAL_NODES" -gt 1 ]; then
    set -- "$@" "--peers=$INITIAL_PEERS"
else
    set -- "$@" "--peer-address=$POD.$DOMAIN:9192"
    if [ "$NODE_ID" -gt 1 ]; then
        set -- "$@" "--join=${POD%-*}-1.$DOMAIN:9192"
    elif [ "$NODES" -gt 1 ] && [ ! -e /data/manifest.toml ]; then
        # The first node of a grown cluster has lost its volume, and must not form a second cluster.
        echo "Node 1 has no data, so it joins node 2. If this cluster has never started, see" \
            '"To start over" in values.yaml.' >&2
        set -- "$@" "--join=${POD%-*}-2.$DOMAIN:9192"
    fi
fi

if [ -n "${ZONE+set}" ]; then
    if [ -z "$ZONE" ]; then
        echo "racks.fromZones: this pod has no label topology.kubernetes.io/zone. Its machine" \
            "needs that label, and Kubernetes 1.34 needs the feature gate" \
            "PodTopologyLabelsAdmission. Delete the pod after you have corrected that." >&2
        exit 78
    fi
    set -- "$@" "--override=broker.rack=$ZONE"
fi

advertised=INTERNAL://$POD.$DOMAIN:9092
if [ -n "${EXTERNAL_HOST:-}" ]; then
    port=${EXTERNAL_PORT:-$((FIRST_NODE_PORT + NODE_ID - 1))}
    case $EXTERNAL_HOST in
        *:*) EXTERNAL_HOST=[$EXTERNAL_HOST] ;;
    esac
    advertised=$advertised,EXTERNAL://$EXTERNAL_HOST:$port
fi

exec thalweg serve "--node-id=$NODE_ID" "--advertise=$advertised" "$@"
