"""Checks how health.sh classifies states that are hard to reach with real brokers."""

import json
import subprocess
from pathlib import Path

from api_server import CHART, Object

FINE: Object = {"is_there": True, "is_empty": False, "has_disk_trouble": False,
                "is_disk_full": False, "has_store_fault": False, "replicas": 6, "in_sync": 6}
BEHIND = FINE | {"in_sync": 5}
MISSING = BEHIND | {"is_there": False}
FAILED = BEHIND | {"has_disk_trouble": True}
FULL = FAILED | {"is_disk_full": True}
NO_STORE = FINE | {"has_store_fault": True}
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
]
#: The same where replication is healthy, so that only faults of single nodes fail the check.
FAULT_CASES = [
    ([FINE, FINE, NO_STORE], 0, "own-store"),
    ([NO_STORE, FINE, NO_STORE], 0, "faults"),
    ([NO_STORE, FINE, FINE], 0, "faults"),
    ([FINE, FINE, FINE], 0, "faults"),
]


def check_health_script(folder: Path) -> None:
    """A script in place of `thalweg` prints the status, and says that the check has failed."""
    program = folder / "mock/thalweg"
    program.parent.mkdir()
    program.write_text('#!/bin/sh\necho "$STATUS"\nexit 1\n')
    program.chmod(0o755)
    cases = [(False, *it) for it in CASES] + [(True, *it) for it in FAULT_CASES]
    for is_healthy, nodes, below_minimum, wanted in cases:
        status = {"metadata_leader": 2000, "below_minimum": below_minimum,
                  "is_replication_healthy": is_healthy,
                  "nodes": [it | {"id": node * 1000} for node, it in enumerate(nodes, 1)]}
        variables = {"PATH": f"{program.parent}:/usr/bin:/bin", "NODE_ID": "3",
                     "STATUS": json.dumps(status)}
        state = subprocess.check_output(["sh", f"{CHART}/files/health.sh", "state"], env=variables,
                                        text=True, timeout=60)
        assert state.strip() == wanted, f"{status} is {state}"
    print("a failed disk is not taken for a full one")
