"""The Helm steps of docs/operations/failover.md fit the chart. The commands are read from that page."""

import re
import unittest
from pathlib import PurePosixPath

import render

SECTION = (render.PROJECT / "docs/operations/failover.md").read_text().split("### With the Helm chart")[1]
STEPS = SECTION.split("```")[1].replace("\\\n", "")
TOPOLOGY = (render.PROJECT / "topology/minimal.toml").read_text().replace("localhost:9092", "standby:9092")
# What a `standby.yaml` may have for the connection to Kafka.
VALUES = {"topology": TOPOLOGY, "secrets": {"values": {"KAFKA_PASSWORD": "secret"}, "files": ["kafka-tls"]}}


def by_name(entries: list[dict]) -> dict[str, dict]:
    return {it["name"]: it for it in entries}


def upgrade(step: str) -> dict[str, dict]:
    """The objects of a `helm upgrade`, by their names for kubectl."""
    release = re.search(r"(\S+) \./helm", step)[1]
    rendered = render.text(values=VALUES, sets=re.findall(r"--set (\S+)", step), release=release)
    return {f"{it['kind'].lower()}/{it['metadata']['name']}": it for it in render.objects(rendered)}


class Failover(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.standby, cls.resumed = map(upgrade, re.findall(r"^helm .*", STEPS, re.MULTILINE))
        (cls.workers,) = re.findall(r" scale (\S+)", STEPS)
        (cls.monitor,) = set(re.findall(r" exec (\S+) -- redrive failover", STEPS))

    def test_no_worker_runs_before_the_last_step(self) -> None:
        self.assertEqual(self.standby[self.workers]["spec"]["replicas"], 0)
        self.assertEqual(self.standby[self.monitor]["spec"]["replicas"], 1)
        self.assertGreater(self.resumed[self.workers]["spec"]["replicas"], 0)

    def test_the_command_finds_the_topology_without_a_flag(self) -> None:
        pod = render.pod(self.standby[self.monitor])
        annotations = pod["metadata"]["annotations"]
        container = by_name(pod["spec"]["containers"])[annotations["kubectl.kubernetes.io/default-container"]]
        self.assertEqual(container["args"], ["page"], "a worker would join the group, and the command would refuse")

        path = PurePosixPath(by_name(container["env"])["REDRIVE_TOPOLOGY"]["value"])
        (mount,) = [it for it in container["volumeMounts"] if it["mountPath"] == str(path.parent)]
        (item,) = by_name(pod["spec"]["volumes"])[mount["name"]]["downwardAPI"]["items"]
        self.assertEqual(item["path"], path.name)
        annotation = re.fullmatch(r"metadata\.annotations\['(.*)'\]", item["fieldRef"]["fieldPath"])[1]
        self.assertIn(TOPOLOGY, annotations[annotation])

    def test_the_command_has_the_image_and_the_credentials_of_a_worker(self) -> None:
        def access(workload: dict) -> tuple:
            pod = render.pod(workload)["spec"]
            container = by_name(pod["containers"])["redrive"]
            password = by_name(container["env"])["KAFKA_PASSWORD"]
            return pod["serviceAccountName"], pod["volumes"], container["image"], container["volumeMounts"], password

        self.assertEqual(access(self.standby[self.monitor]), access(self.resumed[self.workers]))

    def test_the_step_that_writes_names_the_operator_because_the_pod_has_no_user(self) -> None:
        (step,) = re.findall(r"redrive failover .*--yes.*", STEPS)
        self.assertIn("--by ", step)
