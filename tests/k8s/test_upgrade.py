"""The previous release, with its own chart, is upgraded under load by the steps of the changelog."""

import json
import os
import re
import tempfile
import tomllib
from pathlib import Path

from cluster import PROJECT, TIMEOUT_SECONDS, CommandError, helm, kubectl, resource, run
from release import TOPOLOGY, WORKERS, ReleaseTest

COMMIT = os.environ["REDRIVE_K8S_PREVIOUS_COMMIT"]
EDITION_1 = TOPOLOGY.replace("edition = 2\n", "")
EDITIONS = (PROJECT / "docs/guide/upgrade.md").read_text()
UPGRADE_STEP = tomllib.loads(re.findall(r"(?s)```toml\n(.*?)```", EDITIONS)[0])


class Upgrade(ReleaseTest):
    def test_no_record_is_lost_or_duplicated(self) -> None:
        self.run_steps(
            self.install_the_previous_release,
            self.refused_without_the_upgrade_step,
            self.upgrade,
            self.ledger.stop_producing,
            self.wait_for_progress,
            self.check_ledger,
        )

    def install_the_previous_release(self) -> None:
        folder = Path(tempfile.mkdtemp(prefix="previous"))
        run("git", "-C", PROJECT, "archive", "--output", folder / "chart.tar", COMMIT, "helm")
        run("tar", "--extract", "--directory", folder, "--file", folder / "chart.tar")
        self.deploy("--install", "--wait", "--set", "image.tag=previous", chart=folder / "helm", topology=EDITION_1)
        self.ledger.start_reading()
        self.wait_for_workers(2)
        self.assertEqual(running_versions(), [chart_version(folder / "helm")] * 2)

    def refused_without_the_upgrade_step(self) -> None:
        with self.assertRaisesRegex(CommandError, "must first follow the upgrade step"):
            upgrade_with({})

    def upgrade(self) -> None:
        upgrade_with({"topologyOverrides": UPGRADE_STEP})
        self.wait_for_workers(2)
        self.assertEqual(running_versions(), [chart_version(PROJECT / "helm")] * 2)
        pods = resource("pods", "--selector", WORKERS)["items"]
        self.assertEqual([pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods], [0, 0])


def upgrade_with(values: dict[str, object]) -> None:
    flags = ["--reset-then-reuse-values", "--set", "image.tag=test", "--wait", "--timeout", f"{TIMEOUT_SECONDS}s"]
    helm("upgrade", "shop", PROJECT / "helm", *flags, "--values", "-", stdin=json.dumps(values))


def chart_version(chart: Path) -> str:
    return re.findall(r"(?m)^appVersion: (.*)", (chart / "Chart.yaml").read_text())[0]


def running_versions() -> list[str]:
    pods = [pod["metadata"]["name"] for pod in resource("pods", "--selector", WORKERS)["items"]]
    return [kubectl("exec", pod, "--", "redrive", "--version").split()[1] for pod in pods]
