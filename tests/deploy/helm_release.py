"""A Helm release, and the procedures that the manual has for it."""

import re
import shlex
from pathlib import Path

from api_server import CHART, Object
from harness import wait_for
from kubelet import POLL_S, Kubelet
from stateful_set import StatefulSet

MANUAL = Path("src/docs/kubernetes.md")
#: Several brokers share the CPUs and the memory of one machine here.
SMALL: Object = {"cores": 1, "config": {"cache.bytes": "32MiB"}}
RECORDS = "".join(f"{number}\n" for number in range(500))


def small(config: Object, **values: object) -> Object:
    return SMALL | {"config": SMALL["config"] | config} | values


def manual_commands(heading: str) -> list[str]:
    """Returns the lines of the first code block below a heading of the manual."""
    _, section = MANUAL.read_text().split(f"# {heading}\n")
    return section.split("```")[1].splitlines()[1:]


class Release(StatefulSet):
    def __init__(self, kubelet: Kubelet, name: str) -> None:
        super().__init__(kubelet, name)
        #: Differs from the name of the StatefulSet if the values override that.
        self.release = name

    def install(self, values: Object, chart: str | Path = CHART) -> None:
        self.api.must(f"helm install {self.release} {chart} --values -", values)
        self.wait_until_ready()

    def upgrade_command(self, flags: str) -> str:
        return f"helm upgrade {self.release} {CHART} --reuse-values {flags}"

    def upgrade(self, flags: str) -> None:
        self.api.must(self.upgrade_command(flags))
        self.wait_until_ready()

    def scale(self, flags: str) -> None:
        """Upgrades the release, and checks that no pod has to restart and no secret changes."""
        def unchanged() -> list[Object]:
            return [self.spec()["template"], self.api.get(f"secrets/{self.name}-peers")["data"]]

        before = unchanged()
        self.upgrade(flags)
        assert unchanged() == before

    def uninstall(self) -> None:
        pods = f"pods?labelSelector={self.selector()}"
        self.api.must(f"helm uninstall {self.release}")
        wait_for("the pods end", lambda: not self.api.get(pods)["items"], poll_s=POLL_S)

    def remove_node(self, ordinal: int) -> None:
        pod = self.pod(ordinal)
        self.thalweg(f"cluster remove-node {ordinal}")
        # The chart's check of a scale-down relies on this.
        wait_for("the removed node is not ready", lambda: not pod.is_ready)

    def follow(self, heading: str) -> None:
        """Runs the commands of the manual, with this release's name for `thalweg`."""
        for line in manual_commands(heading):
            command, _, inner = line.partition(" -- ")
            command = re.sub(r"(?<=[ -])thalweg\b", self.name, command)
            if inner:
                ordinal = int(command.removeprefix(f"kubectl exec {self.name}-"))
                done = self.container(ordinal).execute(shlex.split(inner), 120)
                assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
            else:
                self.api.must(command.replace("-f ", f"-f {self.api.folder}/"))

    def check_records(self, topic: str = "kept") -> None:
        lines = self.thalweg(f"consume {topic} --from-beginning --until-end").splitlines(True)
        assert "".join(sorted(lines, key=int)) == RECORDS, f"{len(lines)} records"
