"""The monitor Deployment reports without workers, and alerts name their pod."""

import json
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import render


def selects(selector: dict[str, Any], labels: dict[str, str]) -> bool:
    required = {key: [value] for key, value in selector.get("matchLabels", {}).items()}
    required |= {it["key"]: it["values"] for it in selector.get("matchExpressions", []) if it["operator"] == "In"}
    return all(labels.get(key) in allowed for key, allowed in required.items())


def release(**values: Any) -> dict[str, Any]:
    objects = render.objects(render.text({"monitor": {"enabled": True}, **values}))
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}


def pods_of(objects: dict[str, Any], selector: dict[str, Any]) -> list[str]:
    pods = {it["kind"]: render.pod(it) for it in objects.values()}
    return [kind for kind, pod in pods.items() if pod and selects(selector, pod["metadata"]["labels"])]


class Monitor(unittest.TestCase):
    def test_it_runs_without_workers_and_has_their_credentials(self) -> None:
        objects = release(replicas=0, secrets={"env": {"KAFKA_PASSWORD": {"name": "kafka", "key": "password"}}})
        monitor = objects["Deployment/shop-redrive-monitor"]
        [container] = render.pod(monitor)["spec"]["containers"]
        self.assertEqual((monitor["spec"]["replicas"], container["args"]), (1, ["page"]))
        self.assertIn("KAFKA_PASSWORD", [it["name"] for it in container["env"]])

    def test_it_has_its_own_service_and_does_not_count_as_a_worker(self) -> None:
        objects = release()
        for name, kind in ("shop-redrive", "StatefulSet"), ("shop-redrive-monitor", "Deployment"):
            self.assertEqual(pods_of(objects, {"matchLabels": objects[f"Service/{name}"]["spec"]["selector"]}), [kind])
        budget = objects["PodDisruptionBudget/shop-redrive"]
        self.assertEqual(pods_of(objects, budget["spec"]["selector"]), ["StatefulSet"])

    def test_prometheus_scrapes_it_and_the_workers_once(self) -> None:
        objects = release(podMonitor={"enabled": True})
        selector = objects["PodMonitor/shop-redrive"]["spec"]["selector"]
        self.assertEqual(pods_of(objects, selector), ["Deployment", "StatefulSet"])

        objects = release(serviceMonitor={"enabled": True})
        selector = objects["ServiceMonitor/shop-redrive"]["spec"]["selector"]
        services = [it["metadata"] for it in objects.values() if it["kind"] == "Service"]
        scraped = [it["name"] for it in services if selects(selector, it["labels"])]
        self.assertEqual(scraped, ["shop-redrive", "shop-redrive-monitor"])


class Alerts(unittest.TestCase):
    def setUp(self) -> None:
        self.rules = release(prometheusRule={"enabled": True})["PrometheusRule/shop-redrive"]["spec"]

    def test_every_alert_on_one_process_keeps_the_pod_label(self) -> None:
        for rule in self.rules["groups"][0]["rules"]:
            self.assertEqual(rule["expr"].count("instance"), rule["expr"].count("instance, pod"), rule["alert"])

    def test_the_summary_names_the_pod_or_else_the_address(self) -> None:
        [rule] = [it for it in self.rules["groups"][0]["rules"] if it["alert"] == "RedriveWorkerNotReady"]
        targets = {
            "shop-redrive-1": {"instance": "10.0.0.1:9400", "pod": "shop-redrive-1"},
            "vm:9400": {"instance": "vm:9400"},
        }
        series, alerts = [], []
        for name, target in targets.items():
            labels = {"namespace": "sales", "app": "shop", **target}
            selector = ",".join(f'{key}="{value}"' for key, value in labels.items())
            series.append({"series": f"redrive_ready{{{selector}}}", "values": "0x6"})
            annotations = {**rule["annotations"], "summary": f"{name} of shop is not ready"}
            alerts.append({"exp_labels": labels | rule["labels"], "exp_annotations": annotations})
        expected = {"eval_time": "6m", "alertname": rule["alert"], "exp_alerts": alerts}
        test = {"interval": "1m", "input_series": series, "alert_rule_test": [expected]}

        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "rules").write_text(json.dumps(self.rules))
            Path(folder, "test").write_text(json.dumps({"rule_files": ["rules"], "tests": [test]}))
            ran = subprocess.run(["promtool", "test", "rules", "test"], cwd=folder, capture_output=True, text=True)
        self.assertEqual(ran.returncode, 0, ran.stdout + ran.stderr)
