# shellcheck shell=bash
# Tests of the runner, and of the package that starts real nodes.

step runner  ci 60 shared python3,git 'the runner selects, orders, stops and counts fake steps'
step harness ci 10 shared python3 'waiting for a condition reports timeouts and ended processes'

step_runner() { TMPDIR=$SCRATCH python3 -m unittest discover -s tests/runner; }

step_harness() { TMPDIR=$SCRATCH python3 -m unittest discover -s tests/nodes/harness -t tests/nodes; }
