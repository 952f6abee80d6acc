"""The chart avoids the faults of some Kubernetes and KEDA versions, or its notes name them."""

import unittest
from typing import Any

import render


def spec(kind: str, **given: object) -> dict[str, Any]:
    return next(it["spec"] for it in render.objects(render.text(**given)) if it["kind"] == kind)


def ready_for(kind: str, kubernetes: str, **values: object) -> int:
    """The seconds from the first successful readiness probe until the pod is ready."""
    probe = spec(kind, values=values, kubernetes=kubernetes)["template"]["spec"]["containers"][0]["readinessProbe"]
    return (probe.get("successThreshold", 1) - 1) * probe["periodSeconds"]


class Versions(unittest.TestCase):
    def test_the_readiness_probe_waits_where_min_ready_seconds_is_ignored(self) -> None:
        for version, expected in {"1.28.0": 6, "v1.33.9-eks-1a2b": 6, "v1.34.0-gke.1": 0, "1.36.0": 0}.items():
            self.assertEqual(ready_for("StatefulSet", version), expected, version)
        for seconds, expected in {0: 0, 1: 3, 30: 30, 300: 30}.items():
            self.assertEqual(ready_for("StatefulSet", "1.33.0", minReadySeconds=seconds), expected, seconds)
        self.assertEqual(ready_for("Deployment", "1.33.0", monitor={"enabled": True}), 0)

    def test_the_notes_name_a_min_ready_seconds_that_the_probe_does_not_cover(self) -> None:
        for version, seconds, expected in ("1.33.0", 31, True), ("1.33.0", 30, False), ("1.34.0", 31, False):
            notes = render.notes(values={"minReadySeconds": seconds}, kubernetes=version)
            self.assertEqual("minReadySeconds" in notes, expected, (version, seconds))

    def test_the_notes_name_the_stalled_rollback_on_exactly_the_affected_versions(self) -> None:
        affected = ["v1.35.0-gke.1", "1.35.0", "v1.35.3+k3s1"]
        for version in ["1.34.9", *affected, "v1.35.4-eks-1a2b", "1.35.4", "1.36.0"]:
            self.assertEqual("helm rollback" in render.notes(kubernetes=version), version in affected, version)
