"""Checks how health.sh classifies states that are hard to reach with real brokers."""

import json
import subprocess
from pathlib import Path

from api_server import CHART, Object

FINE: Object = {"is_there": True, "is_empty": False, "has_disk_trouble": False,
                "is_disk_full": False, "has_store_fault": False, "replicas": 6, "in_sync": 6,
                "kept_out_of_isr": 0, "waits_for_demoted": False}
BEHIND = FINE | {"in_sync": 5}
MISSING = BEHIND | {"is_there": False}
FAILED = BEHIND | {"has_disk_trouble": True}
FULL = FAILED | {"is_disk_full": True}
NO_STORE = FINE | {"has_store_fault": True}
DEMOTED = FINE | {"in_sync": 0, "kept_out_of_isr": 6}
NEEDED: Object = {"waits_for_demoted": True}
#: The nodes, the partitions below their minimum ISR, and the state that node 3 must see.
CASES = [
    ([FULL, FINE, FINE], 0, "full"),
    ([FULL, FULL, BEHIND], 6, "full"),
    ([FULL, BEHIND, FINE], 0, "other-nodes"),
    ([FULL, MISSING, FINE], 6, "other-nodes"),
    ([FAILED, FINE, FINE], 1, "other-nodes"),
    ([FINE | {"is_empty": True}, FINE, FINE], 0, "other-nodes"),
    ([FINE, FINE, FAILED], 0, "own-replicas"),
    ([MISSING, FINE, BEHIND], 1, "unsettled"),
    ([FINE, FINE, FINE], 0, "unsettled"),
    ([MISSING, FINE, NO_STORE], 0, "other-nodes"),
    ([DEMOTED, FINE, BEHIND], 0, "own-replicas"),
    ([DEMOTED, FINE, BEHIND | NEEDED], 0, "unsettled"),
    ([MISSING, FINE, DEMOTED], 0, "other-nodes"),
    ([FINE, FINE, DEMOTED | {"kept_out_of_isr": 5}], 0, "own-replicas"),
]
#: The same where replication is healthy, so that only faults of single nodes fail the check.
FAULT_CASES = [
    ([FINE, FINE, NO_STORE], 0, "own-store"),
    ([NO_STORE, FINE, NO_STORE], 0, "faults"),
    ([NO_STORE, FINE, FINE], 0, "faults"),
    ([FINE, FINE, FINE], 0, "faults"),
]
#: The same where a slow or demoted node is the only problem of replication.
SLOW_CASES = [
    ([FINE, FINE, FINE], 0, "slow-nodes"),
    ([DEMOTED, FINE, FINE], 0, "slow-nodes"),
    ([FINE | NEEDED, FINE | NEEDED, DEMOTED], 0, "slow-nodes"),
    ([DEMOTED, FINE | NEEDED, FINE | NEEDED], 0, "demoted-lags"),
    ([DEMOTED, FINE, NO_STORE], 0, "own-store"),
    ([DEMOTED, FINE | NEEDED, NO_STORE | NEEDED], 0, "unsettled"),
]
#: The cases, by the key that is true in their status.
CASES_BY_KEY = {"is_replication_healthy": FAULT_CASES, "none": CASES,
                "is_healthy_apart_from_slow_nodes": SLOW_CASES,
                "has_hidden_topics": [([FINE, FINE, FINE], 0, "refused")]}
STARTED = {"other-nodes", "full", "faults", "slow-nodes", "demoted-lags"}


def check_health_script(folder: Path) -> None:
    """A script in place of `thalweg` prints the status, and says that the check has failed."""
    program = folder / "mock/thalweg"
    program.parent.mkdir()
    program.write_text('#!/bin/sh\necho "$STATUS"\nexit 1\n')
    program.chmod(0o755)
    cases = [(key, *it) for key, of_key in CASES_BY_KEY.items() for it in of_key]
    for key, nodes, below_minimum, wanted in cases:
        status = {"metadata_leader": 2000, "below_minimum": below_minimum,
                  "is_replication_healthy": False, key: True,
                  "nodes": [it | {"id": node * 1000} for node, it in enumerate(nodes, 1)]}
        variables = {"PATH": f"{program.parent}:/usr/bin:/bin", "NODE_ID": "3",
                     "STATUS": json.dumps(status)}
        script = ["sh", f"{CHART}/files/health.sh"]
        state = subprocess.check_output([*script, "state"], env=variables, text=True, timeout=60)
        probe = subprocess.run([*script, "started"], env=variables, timeout=60, check=False)
        assert (probe.returncode == 0) == (wanted in STARTED), f"the probe in {wanted}"
        assert state.strip() == wanted, f"{status} is {state}"
    print("a failed disk is not taken for a full one")
