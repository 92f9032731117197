#!/bin/sh
# The startup probe (`health.sh started`) and preStop hook (`health.sh wait-to-stop`) of a pod.
#
# The StatefulSet controller deletes the next pod of an update although another pod is down
# (kubernetes/kubernetes#96218), and it learns of a failed machine only after most of a minute.
# So the hook asks the cluster, and the broker of a deleted pod serves until it is safe to stop.
set -u

# Longer than the election of a controller takes.
OUTAGE_SECONDS=30
# Longer than one lost DNS response can make the Service look deleted.
UNINSTALL_SECONDS=5
# Lets the hooks of pods that are deleted together all see the healthy cluster. Otherwise the
# later ones would wait for the first, which never returns if the StatefulSet is deleted.
STOP_DELAY_SECONDS=2

# Prints the state of the cluster as one word:
#
#   healthy        `cluster status --check` passes
#   refused        the broker refuses this script's login or TLS settings, or hides topics
#   outage         this broker does not answer, or there is no controller
#   full           a disk is full, all nodes are up, and the others are in sync or writes fail
#   own-replicas   only this node is degraded, for example because it is catching up
#   own-store      all replicas are in sync, but this node alone cannot use the object store
#   faults         all replicas are in sync, but the store, damage or a limit makes requests fail
#   slow-nodes     a node is slow or demoted, and the replicas are in sync apart from that
#   demoted-lags   the same, but this node is needed until a demoted node has caught up
#   other-nodes    only other nodes are degraded
#   unsettled      anything else, such as a node that has failed and is not fenced yet
state() {
    status=$(thalweg cluster status --check --output json 2>/dev/null)
    case $? in
        0) echo healthy && return ;;
        78) echo refused && return ;;
    esac
    # Each key of a node occurs once for each node, so its Nth value belongs to the Nth node.
    printf '%s\n' "$status" | awk -v RS=, -v own="${NODE_ID}000" '
        match($0, /"[a-z_]+": *(true|false|[0-9]+)/) {
            split(substr($0, RSTART + 1, RLENGTH - 1), pair, /": */)
            value[pair[1], ++count[pair[1]]] = pair[2]
        }
        END {
            for (n = 1; n <= count["is_there"]; n++) {
                is_full = value["is_disk_full", n] == "true"
                is_down = value["is_there", n] != "true" || value["is_empty", n] == "true"
                is_down = is_down || (value["has_disk_trouble", n] == "true" && !is_full)
                expected = value["replicas", n] - value["kept_out_of_isr", n]
                is_behind = value["in_sync", n] != expected
                if (value["id", n] == own) is_needed = value["waits_for_demoted", n] == "true"
                down += is_down
                full += is_full
                behind += is_behind && !is_full
                if (value["has_store_fault", n] == "true") without_store[value["id", n] == own]++
                if (!is_down && !is_full && !is_behind) continue
                if (value["id", n] == own) is_degraded = 1
                else others++
            }
            is_in_sync = value["is_replication_healthy", 1] == "true"
            is_settled = is_in_sync || value["is_healthy_apart_from_slow_nodes", 1] == "true"
            is_alone = without_store[1] && !without_store[0] && count["is_there"] > 1
            if (!count["metadata_leader"]) print "outage"
            else if (value["has_hidden_topics", 1] == "true") print "refused"
            else if (is_settled && is_alone) print (is_needed ? "unsettled" : "own-store")
            else if (is_in_sync) print "faults"
            else if (is_settled) print (is_needed ? "demoted-lags" : "slow-nodes")
            else if (full && !down && (!behind || value["below_minimum", 1] > 0)) print "full"
            else if (is_degraded && !others && !is_needed) print "own-replicas"
            else if (others && !is_degraded) print "other-nodes"
            else print "unsettled"
        }'
}

# A full disk, a fault or a slow node does not hold back an update, which may bring the remedy.
# But an update that breaks the settings of the object store stops at the first pod.
started() {
    case $(state) in
        healthy | other-nodes | full | faults | slow-nodes | demoted-lags) return 0 ;;
    esac
    # For the pod's events.
    thalweg cluster status --check >/dev/null
}

is_in_maintenance() { grep -qsx -e all -e "$NODE_ID" /etc/thalweg/config/maintenance; }

is_only_node() { grep -qsx 1 /etc/thalweg/config/nodes; }

# The first name shows that DNS works.
is_service_deleted() {
    getent hosts kubernetes.default.svc >/dev/null && ! getent hosts "$DOMAIN" >/dev/null
}

# The kubelet discards the output of a hook, so this writes to the broker's log.
log() { echo "preStop: $*" >>/proc/1/fd/2; }

wait_to_stop() {
    previous=
    until is_in_maintenance; do
        current=$(state)
        case $current in
            healthy | full | faults | slow-nodes | own-replicas | own-store) break ;;
            # An upgrade may change the protocol of a single node before that has stopped.
            refused) if is_only_node; then break; fi ;;
        esac
        if is_service_deleted; then current=uninstalled; fi
        if [ "$current" != "$previous" ]; then
            previous=$current since=$(date +%s)
            log "the broker keeps running until the cluster is healthy ($current). See" \
                "'thalweg cluster status'. To stop it anyway, run sh -c 'kill 1' in this pod."
        fi
        # In these two states the other nodes may never return.
        case $current in
            outage) [ $(($(date +%s) - since)) -lt $OUTAGE_SECONDS ] || return 0 ;;
            uninstalled) [ $(($(date +%s) - since)) -lt $UNINSTALL_SECONDS ] || return 0 ;;
        esac
        sleep 2
    done
    sleep $STOP_DELAY_SECONDS
}

case ${1:-} in
    state) state ;;
    started) started ;;
    wait-to-stop) wait_to_stop ;;
    *) echo "usage: health.sh state|started|wait-to-stop" >&2 && exit 2 ;;
esac
