"""One release goes through its whole life cycle under load, and every record must end with exactly one fate."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from typing import Any

from cluster import (
    NODE_ADDRESS,
    PROJECT,
    TIMEOUT_SECONDS,
    CommandError,
    container_status,
    helm,
    kill_container,
    kubectl,
    resource,
    run,
    wait_until,
)
from ledger import Ledger

TOPOLOGY = Path(__file__).with_name("topology.toml").read_text()
UPGRADED = TOPOLOGY.replace('retry.tiers      = ["2s"]', 'retry.tiers      = ["2s", "1m"]')
# The Job and the init containers accept this, but `redrive run` has no such handler.
BROKEN = UPGRADED.replace("handler.passthrough = {}", 'handler.rust.name = "missing"')
WORKERS = "app.kubernetes.io/component=worker"
MONITOR = "deployment/shop-redrive-monitor"
OLD_POD, NEW_POD = "shop-redrive-0", "shop-redrive-1"


class Lifecycle(unittest.TestCase):
    def setUp(self) -> None:
        kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        bootstrap = run(PROJECT / "scripts/kafka", "start", tempfile.mkdtemp(prefix="kafka")).split()[-1]
        self.port = bootstrap.split(":")[1]
        self.connect_brokers()
        self.addCleanup(self.disconnect_brokers)
        self.ledger = Ledger(bootstrap)
        self.addCleanup(self.ledger.close)

        # The broker advertises a loopback address, so a pod can reach it only through this sidecar.
        proxy = {
            "name": "proxy",
            "image": "localhost/socat:test",
            "args": forward("0.0.0.0", NODE_ADDRESS, self.port),
            "startupProbe": {"tcpSocket": {"port": int(self.port)}, "periodSeconds": 1, "failureThreshold": 60},
        }
        self.values: dict[str, Any] = {
            "topology": TOPOLOGY,
            "image": {"repository": "localhost/redrive", "tag": "test", "pullPolicy": "Never"},
            "extraEnv": [{"name": "BOOTSTRAP", "value": bootstrap}],
            "kafkaSidecars": [proxy],
            "monitor": {"enabled": True},
            "minReadySeconds": 0,
        }

    def test_no_record_is_lost_or_duplicated(self) -> None:
        start = time.monotonic()
        for step in [
            self.install,
            self.helm_test,
            self.upgrade,
            self.refused_upgrade,
            self.failed_upgrade_and_kill,
            self.rollback_without_brokers,
            self.scale_up,
            self.scale_down_on_a_full_node,
            self.stop_all_workers,
            self.check_ledger,
        ]:
            try:
                step()
            except Exception:
                print(kubectl("get", "pods"), kubectl("events", "--types", "Warning"), file=sys.stderr)
                raise
            print(f"k8s: {time.monotonic() - start:4.0f} s  {step.__name__}", file=sys.stderr)

    def install(self) -> None:
        notes = self.deploy("--install", "--wait")
        self.ledger.start_reading()
        self.wait_for_progress()
        commands = re.findall(r"kubectl (.* (?:redrive dlq|rollout status|logs) .*)", notes)
        self.assertEqual(len(commands), 4, notes)
        for command in commands:
            kubectl(*command.split())

    def helm_test(self) -> None:
        self.assertIn("Succeeded", helm("test", "shop", "--timeout", f"{TIMEOUT_SECONDS}s"))

    def upgrade(self) -> None:
        self.values["topology"] = UPGRADED
        self.deploy()
        self.wait_for_workers(2)
        self.assertEqual([mounted_topology(pod) for pod in (OLD_POD, NEW_POD)], [UPGRADED] * 2)

    def refused_upgrade(self) -> None:
        before = resource("statefulset/shop-redrive")["spec"]
        with self.assertRaisesRegex(CommandError, "pre-upgrade hooks failed"):
            self.deploy(topology=UPGRADED + "retry.teirs = []\n")
        self.assertIn("unknown key `teirs`", kubectl("logs", "job/shop-redrive-topics"))
        # This file is valid, but the running pipeline's state does not allow it.
        with self.assertRaisesRegex(CommandError, "pre-upgrade hooks failed"):
            self.deploy(topology=UPGRADED.replace('source           = "orders"', 'sources          = ["orders"]'))
        self.assertIn("`source` has changed to `sources`", kubectl("logs", "job/shop-redrive-topics"))
        with self.assertRaisesRegex(CommandError, "`app` has changed"):
            self.deploy(topology=UPGRADED.replace('"shop"', '"store"', 1))
        self.assertEqual(resource("statefulset/shop-redrive")["spec"], before)
        self.wait_for_progress()

    def failed_upgrade_and_kill(self) -> None:
        self.deploy(topology=BROKEN)
        wait_until("the new pod crashes", lambda: last_exit_code(NEW_POD) == 2)
        # A change to the pod makes the kubelet refresh its volumes now, instead of within a minute.
        kubectl("annotate", "pod", OLD_POD, "refresh=now")
        kill_container(OLD_POD)
        wait_until("the old pod has restarted", lambda: last_exit_code(OLD_POD) is not None)
        wait_until("the old pod is ready", lambda: container_status(OLD_POD)["ready"])
        self.assertEqual(mounted_topology(OLD_POD), UPGRADED)
        self.wait_for_progress()

    def rollback_without_brokers(self) -> None:
        self.disconnect_brokers()
        helm("rollback", "shop", "2", "--timeout", "20s")
        self.assertEqual(json.loads(helm("status", "shop", "--output", "json"))["info"]["status"], "deployed")
        self.connect_brokers()
        self.wait_for_workers(2)
        self.assertEqual(mounted_topology(NEW_POD), UPGRADED)

    def scale_up(self) -> None:
        self.deploy(replicas=3)
        self.wait_for_workers(3)

    def scale_down_on_a_full_node(self) -> None:
        fill_node()
        with self.assertRaisesRegex(CommandError, "pre-upgrade hooks failed"):
            self.deploy("--timeout", "3s", replicas=1)
        [job] = resource(
            "pods", "--selector", "app.kubernetes.io/component=topics", "--field-selector", "status.phase=Pending"
        )["items"]
        self.assertEqual(job["status"]["conditions"][0]["reason"], "Unschedulable")
        self.deploy("--no-hooks", replicas=1)
        self.wait_for_workers(1)

    def stop_all_workers(self) -> None:
        self.ledger.stop_producing()
        self.wait_for_progress()
        self.assertFalse(monitor_reports_stopped())
        self.deploy("--no-hooks", replicas=0)
        wait_until("the workers are gone", lambda: not resource("pods", "--selector", WORKERS)["items"])
        wait_until("the monitor reports the stopped pipeline", monitor_reports_stopped)
        with self.assertRaisesRegex(CommandError, "STOPPED"):
            kubectl("exec", MONITOR, "--", "redrive", "status")

    def check_ledger(self) -> None:
        wait_until("all topics are read", lambda: self.ledger.found() and self.ledger.is_at_the_end())
        expected, found = self.ledger.expected(), self.ledger.found()
        self.assertEqual({"lost": expected - found, "extra": found - expected}, {"lost": {}, "extra": {}})
        print(f"k8s: {len({value for _, value in found})} records, each with exactly one fate", file=sys.stderr)

    def deploy(self, *flags: str, **values: Any) -> str:
        chart = PROJECT / "helm"
        example = ["--values", str(chart / "values-sidecar.yaml"), "--set", "sidecars[0].image=localhost/handler:test"]
        arguments = [*example, "--values", "-", "--timeout", f"{TIMEOUT_SECONDS}s", *flags]
        return helm("upgrade", "shop", chart, *arguments, stdin=json.dumps(self.values | values))

    def wait_for_workers(self, count: int) -> None:
        kubectl("rollout", "status", "statefulset/shop-redrive", "--timeout", f"{TIMEOUT_SECONDS}s")
        wait_until(f"{count} workers exist", lambda: len(resource("pods", "--selector", WORKERS)["items"]) == count)
        self.wait_for_progress()

    def wait_for_progress(self) -> None:
        expected = self.ledger.expected()
        wait_until("the records sent so far are processed", lambda: not expected - self.ledger.found())

    def connect_brokers(self) -> None:
        command = ["socat", *forward(NODE_ADDRESS, "127.0.0.1", self.port)]
        self.bridge = subprocess.Popen(command, start_new_session=True, stderr=subprocess.DEVNULL)

    def disconnect_brokers(self) -> None:
        if self.bridge.poll() is None:
            os.killpg(self.bridge.pid, signal.SIGKILL)
            self.bridge.wait()


def forward(listen: str, target: str, port: str) -> list[str]:
    """The arguments with which socat forwards a port."""
    return [f"TCP4-LISTEN:{port},bind={listen},fork,reuseaddr,backlog=128,nodelay", f"TCP4:{target}:{port},nodelay"]


def mounted_topology(pod: str) -> str:
    return kubectl("exec", pod, "--", "busybox", "cat", "/etc/redrive/topology/topology.toml")


def last_exit_code(pod: str) -> int | None:
    return container_status(pod).get("lastState", {}).get("terminated", {}).get("exitCode")


def monitor_reports_stopped() -> bool:
    metrics = kubectl("exec", MONITOR, "--", "busybox", "wget", "-qO-", "http://127.0.0.1:9400/metrics")
    return bool(re.search(r'(?m)^redrive_pipeline_condition\{.*pipeline="orders".*state="STOPPED".*\} 1', metrics))


def fill_node() -> None:
    """Starts a pod that requests all the CPU that the node has left."""
    requested = int(re.findall(r"(?m)^ +cpu +(\d+)m \(", kubectl("describe", "node", "node"))[0])
    free = int(resource("node/node")["status"]["allocatable"]["cpu"]) * 1000 - requested
    container = {"name": "filler", "image": "localhost/pause:test", "resources": {"requests": {"cpu": f"{free}m"}}}
    spec = {"containers": [container], "automountServiceAccountToken": False}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "filler", "namespace": "kube-public"}, "spec": spec}
    kubectl("create", "--filename", "-", stdin=json.dumps(pod))
    kubectl("wait", "--namespace", "kube-public", "pod/filler", "--for", "condition=PodScheduled")
