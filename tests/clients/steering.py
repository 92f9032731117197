"""Judges a broker's log: was a client served where its partitions are, and did it stay there?

steering.py CLIENT single|ports LOG

`single`: it sees one broker and uses one topic, so its connections move to that topic's shard once.
`ports`: each shard has a port of its own. Over 99 % of its routed requests are served by the shard
that they came to, and no connection moves. In no case may it open connections again and again. The
log is that of one broker that served nobody else, with shard::connections, shard::migration and
shard::stop at debug.
"""

import collections
import re
import sys

SHARDS = 8
# An administrator has some too, and each begins with one to whoever answers.
CONNECTIONS_MAX = 6 * SHARDS
REQUESTS_MIN = 500
SHARE_MIN = 0.99
# A connection moves after 64 requests.
SINGLE_SHARE_MIN = 0.7

client, sees, log = sys.argv[1:]
with open(log, encoding="utf-8") as lines:
    text = re.sub(r"\x1b\[[0-9;]*m", "", lines.read())

moves = collections.Counter(re.findall(r"the connection moves peer=(\S+)", text))
counts = re.findall(r"local=(\d+) forwarded=(\d+) migrated=(\d+)", text)
assert len(counts) == SHARDS, f"{len(counts)} shards told their counts"
local, forwarded, migrated = (sum(map(int, column)) for column in zip(*counts))
share = local / (local + forwarded)
worst = max(moves.values(), default=0)
# One that the broker closes as it ends may not be told; if it has moved, it is known from there.
closed = re.findall(r"connection closed peer=(\S+)", text)
connections = len(set(closed) | set(moves))
print(f"{client}: {local + forwarded} routed requests, {share:.2%} served where they arrived; "
      f"{connections} connections, {migrated} moves, {worst} of one at most")
assert local + forwarded >= REQUESTS_MIN, "too few requests to judge"
assert migrated == sum(moves.values()), "not every move was told"
assert closed, "no closed connection was told"
assert connections <= CONNECTIONS_MAX, f"it flaps: {connections} connections"
if sees == "single":
    assert share > SINGLE_SHARE_MIN, "too many requests over the mesh"
    assert worst <= 1, f"it flaps: {moves.most_common(5)}"
else:
    assert share > SHARE_MIN, "too many requests over the mesh"
    assert migrated == 0, f"moved: {moves.most_common(5)}"
