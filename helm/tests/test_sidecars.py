"""Sidecars start before every redrive container that needs them."""

import unittest
from typing import Any

import render

HANDLER = {"name": "handler", "image": "handler:1"}
PROXY = {"name": "proxy", "image": "proxy:1"}


def start_order(values: dict[str, Any], files: tuple[str, ...] = ()) -> dict[str, list[Any]]:
    """The containers of each kind of pod, in the order in which they start."""
    pods = {it["kind"]: render.pod(it) for it in render.objects(render.text(values, files))}
    return {
        kind: pod["spec"].get("initContainers", []) + pod["spec"]["containers"] for kind, pod in pods.items() if pod
    }


class Sidecars(unittest.TestCase):
    def test_kafka_sidecars_start_first_in_every_pod_and_the_others_only_beside_workers(self) -> None:
        values = {
            "sidecars": [HANDLER],
            "kafkaSidecars": [PROXY],
            "monitor": {"enabled": True},
            "topics": {"secretEnv": {"KAFKA_USER": {"name": "admin", "key": "user"}}},
        }
        order = start_order(values)
        self.assertEqual(
            {kind: [it["name"] for it in containers] for kind, containers in order.items()},
            {
                "StatefulSet": ["proxy", "handler", "check", "topics", "redrive"],
                "Deployment": ["proxy", "redrive"],
                "Job": ["proxy", "topics"],
                "Pod": ["proxy", "topics", "canary"],
            },
        )
        self.assertEqual({containers[0]["restartPolicy"] for containers in order.values()}, {"Always"})

    def test_the_example_handler_has_a_startup_probe_and_gets_no_warning(self) -> None:
        handler = start_order({}, ("values-sidecar.yaml",))["StatefulSet"][0]
        self.assertEqual(handler["startupProbe"]["tcpSocket"]["port"], 8080)
        self.assertNotIn("startupProbe", render.notes(files=["values-sidecar.yaml"]))

    def test_the_notes_name_each_sidecar_without_a_startup_probe(self) -> None:
        notes = render.notes(values={"sidecars": [HANDLER], "kafkaSidecars": [PROXY]})
        for name in "handler", "proxy":
            self.assertIn(f"sidecar `{name}` has no startupProbe", notes)
