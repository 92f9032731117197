"""/livez fails while a core does not run, and SIGTERM ends the process all the same.

    stalled_core.py THALWEG FOLDER

The script stops the thread of its broker's core with ptrace, as a debugger does. It exits with 77
if that is not permitted.
"""

import ctypes
import os
import signal
import sys

from harness import SingleNode

SKIPPED = 77
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
#: __WALL, with which waitpid accepts a thread.
ANY_THREAD = 0x4000_0000


def ptrace(request, thread):
    return ctypes.CDLL(None).ptrace(request, thread, None, None) == 0


def stall(thread):
    if not ptrace(PTRACE_SEIZE, thread):
        print("ptrace is not permitted")
        sys.exit(SKIPPED)
    assert ptrace(PTRACE_INTERRUPT, thread)
    os.waitpid(thread, ANY_THREAD)


def check(node):
    node.await_ready()
    # A thread that the core starts has the core's name at first.
    core = min(thread for thread, name, _ in node.threads() if name == "core-0")
    assert node.get("/livez")[0] == 200

    stall(core)
    try:
        node.until("/livez fails", lambda: node.get("/livez")[0] == 503)
        assert "shard 0: its core has not run" in node.get("/livez")[1]
        assert node.get("/readyz")[0] == 503
    finally:
        ptrace(PTRACE_DETACH, core)
    node.until("/livez recovers", lambda: node.get("/livez")[0] == 200)

    stall(core)
    try:
        node.processes[1].terminate()
        # The process is reported as ended only after its traced thread.
        node.until("the core ends", lambda: os.waitpid(core, ANY_THREAD | os.WNOHANG)[0] == core)
    finally:
        ptrace(PTRACE_DETACH, core)
    assert node.processes[1].wait() == 128 + signal.SIGTERM
    assert "the shutdown has not finished" in node.log(1)[-1]


if __name__ == "__main__":
    with SingleNode(sys.argv[1], sys.argv[2]) as single:
        check(single)
    print("/livez showed the stalled core, and SIGTERM ended the process")
