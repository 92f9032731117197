"""The queries of `thalweg metrics dashboard`, and their results for states that are hard to stage.

usage: dashboard.py THALWEG FOLDER

promtool evaluates them here. prometheus.py runs them against real nodes.
"""

import json
import subprocess
import sys
from pathlib import Path

VARIABLES = {"job": "thalweg", "node": ".*", "topic": ".*", "group": ".*", "__rate_interval": "5m"}
HEALTH = ["Nodes down", "Offline partitions", "Below min ISR", "Under-replicated",
          "Failed or full disks"]
STANDALONE = {"partitions": 7, "journal_failed": 0, "journal_full": 0}
MEMBER = STANDALONE | dict.fromkeys(["quorum_lost", "active_controller", "offline_partitions",
                                     "under_min_isr_partitions", "under_replicated_partitions"], 0)
CONTROLLER = MEMBER | {"active_controller": 1}
DOWN: dict[str, int] = {}
#: The metrics of each node, and the figures of HEALTH. None is no data.
CASES = [
    ([], [None] * 5),
    ([DOWN], [1, None, None, None, None]),
    ([STANDALONE], [0, 0, 0, 0, 0]),
    ([STANDALONE | {"journal_failed": 1, "journal_full": 1}], [0, 7, 0, 0, 1]),
    ([MEMBER, DOWN], [1, None, None, None, None]),
    ([MEMBER, MEMBER], [0, None, 0, 0, 0]),
    ([MEMBER | {"offline_partitions": 4}, DOWN], [1, 4, None, None, None]),
    ([CONTROLLER | {"under_replicated_partitions": 3}, DOWN], [1, 0, None, 3, None]),
]


def load(thalweg: str, **selected: str) -> dict:
    """Returns the dashboard with its variables filled in."""
    text = subprocess.check_output([thalweg, "metrics", "dashboard"], text=True)
    for variable, value in (VARIABLES | selected).items():
        text = text.replace(f"${variable}", value)
    return json.loads(text)


def first_queries(thalweg: str, **selected: str) -> dict[str, str]:
    """Returns the first query of each panel, by its title."""
    panels = load(thalweg, **selected)["panels"]
    return {it["title"]: it["targets"][0]["expr"] for it in panels if "targets" in it}


def series(name: str, instance: object, values: object, labels: str = "") -> dict:
    return {"series": f'{name}{{job="thalweg",instance="{instance}",{labels}}}',
            "values": str(values)}


def case(given: list[dict], query: str, expected: dict[str, float]) -> dict:
    samples = [{"labels": labels, "value": value} for labels, value in expected.items()]
    return {"interval": "1m", "input_series": given,
            "promql_expr_test": [{"expr": query, "eval_time": "1m", "exp_samples": samples}]}


def main(thalweg: str, folder: str) -> None:
    queries, tests = first_queries(thalweg), []
    for nodes, figures in CASES:
        given = [series("up", at, int(bool(it))) for at, it in enumerate(nodes)]
        given += [series(f"thalweg_{name}", at, value, 'shard="0"')
                  for at, it in enumerate(nodes) for name, value in it.items()]
        tests += [case(given, queries[title], {} if figure is None else {"{}": figure})
                  for title, figure in zip(HEALTH, figures)]
    followers = [series("thalweg_follower_owed_seconds", "a", it, f'node="{it}000"')
                 for it in (2, 3)] + [series("thalweg_node_info", "b", "1 stale", 'node="2000"')]
    tests.append(case(followers, queries["Follower lag"],
                      {'{instance="b"}': 2, '{instance="broker 3000"}': 3}))
    apis = [series("thalweg_requests_total", "a", "5 9", 'api="Produce"'),
            series("thalweg_requests_total", "a", "5 5", 'api="CreateTopics"')]
    tests.append(case(apis, f"0 * {queries['Requests per second']}", {'{api="Produce"}': 0}))
    path = Path(folder, "dashboard-tests.yml")
    path.write_text(json.dumps({"tests": tests}))
    subprocess.run(["promtool", "test", "rules", path], check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
