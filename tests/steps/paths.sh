# shellcheck shell=bash
# The rotating steps that cover each part of the tree. If a change calls for more steps than CI has
# time for, earlier rules win, so durability comes first.

on_change 'src/journal' relaxed memory_cap instructions
on_change 'src/journal/sorting' sort_crashes reclaiming memory_replay kept_sorted
on_change 'src/log' plain_kills weekend hours instructions restart
on_change 'src/runtime/real/doorbell.rs src/runtime/stack.rs tests/loom' atomics
on_change 'src/runtime' ledger stalled_core no_uring instructions
on_change 'src/replication src/peers' storm racks cluster_variants
on_change 'src/cluster' moves members scale
on_change 'src/shard' mutated memory_cap instructions steering
on_change 'src/wire src/framing' mutated instructions differential_three
on_change 'src/txn' elastic streams
on_change 'src/groups tests/clients/late_heartbeats.py' late_heartbeats
on_change 'src/groups src/shares' commands distributed
on_change 'src/access src/files src/tls' decisions secure_cluster secure_rollout secure_steering
on_change 'src/admin' apache
on_change 'src/server' small_volume stalled_core
on_change 'src/store' tiered_azurite tiered_gcs_client
on_change 'src/mirror src/cli/mirror' mirror_move mirror_secured mirror_kept mirror_cases
on_change 'src/tier src/mirror/tiering.rs' tiered_move
on_change 'src/client/nonblocking src/client/compare' mirror_cases
on_change 'src/console src/docs/http-api.md' console_manage http_api
on_change 'src/console/figures' slow_clients
on_change 'src/schema' decoding
on_change 'src/schema/protobuf/otlp.rs src/docs/metrics-pipeline.md' metrics_pipeline
on_change 'src/cli/monitoring src/shard/metrics' prometheus
on_change 'src/glommio' glommio
on_change 'src/load loadgen/src' benchmarker slow_broker plug presets results_page
on_change 'loadgen/cross* loadgen/src/run/java tests/clients/go/fixed_rate' cross_check
on_change 'Cargo.toml Cargo.lock' crates instructions
on_change 'tuning/packages tuning/thalweg.service tests/installed' installed
on_change 'tuning/Dockerfile tuning/image tests/engine' podman testcontainers
on_change 'tuning/compose.yaml tuning/seccomp.json .*ignore src/docs/install.md' podman
on_change 'tuning/kubernetes.yaml tests/deploy' deployed
on_change 'tuning/helm tests/deploy' helm
on_change 'tuning/helm tests/deploy src/docs/kubernetes.md src/client/admin/status' helm_faults
on_change 'tuning/helm/files/health.sh' deployed

# The tests themselves.
on_change 'benches/instructions*' instructions
on_change 'tests/rig' rig_trial kills_bite cuts_bite ledger_bites
on_change 'tests/differential' differential_three decisions
on_change 'tests/browser' console_manage
on_change 'tests/clients/collector tests/nodes/metrics_pipeline.py' metrics_pipeline
on_change 'tests/nodes/slow_[cp]* tests/clients/pipeline.py tests/clients/*/[Pp]ipeline*' slow_clients
on_change 'tests/rdkafka' rdkafka
on_change 'tests/nodes/harness' racks members storm
on_change 'tests/nodes/memory_*' memory_cap memory_replay
on_change 'tests/nodes/mirror_*' mirror_cases mirror_secured mirror_kept mirror_move
on_change 'tests/nodes/secured*' secure_cluster secure_rollout secure_steering
