"""A failed upgrade leaves the running pods able to restart, and nothing blocks a rollback."""

import unittest
from typing import Any

import render

TOPOLOGY = (render.PROJECT / "topology/minimal.toml").read_text()
# Enables every hook resource.
HOOKS = {
    "secrets": {"values": {"KAFKA_PASSWORD": "a"}},
    "networkPolicy": {"enabled": True, "egress": {"kafka": [{"ports": [{"port": 9092}]}]}},
}


def release(**values: Any) -> list[Any]:
    return render.objects(render.text(values))


def workers(objects: list[Any]) -> Any:
    return next(render.pod(it) for it in objects if it["kind"] == "StatefulSet")


def hooks(it: Any) -> set[str]:
    return set(filter(None, it["metadata"].get("annotations", {}).get("helm.sh/hook", "").split(",")))


def mounted_topology(pod: Any, objects: list[Any]) -> str:
    """The file that the kubelet gives to `pod` while `objects` are installed."""
    [volume] = [it for it in pod["spec"]["volumes"] if it["name"] == "topology"]
    if "configMap" in volume:
        [found] = [it for it in objects if "data" in it and it["metadata"]["name"] == volume["configMap"]["name"]]
        return found["data"]["topology.toml"]
    [item] = [it for it in volume["downwardAPI"]["items"] if it["path"] == "topology.toml"]
    key = item["fieldRef"]["fieldPath"].removeprefix("metadata.annotations['").removesuffix("']")
    return pod["metadata"]["annotations"][key]


class Revisions(unittest.TestCase):
    def test_a_pod_keeps_the_topology_of_its_revision_after_an_upgrade(self) -> None:
        upgraded = release(topology=TOPOLOGY.replace("10m", "20m"))
        self.assertEqual(mounted_topology(workers(release(topology=TOPOLOGY)), upgraded), TOPOLOGY)

    def test_the_topology_is_mounted_byte_for_byte(self) -> None:
        for head in "  # indented\n\n", "# trailing \n   \n", "#\t{{ .x }} $(HOME) \\ ü\r\n", "\n\n":
            objects = release(topology=head + TOPOLOGY)
            self.assertEqual(mounted_topology(workers(objects), objects), head + TOPOLOGY)

    def test_a_topology_too_large_for_an_annotation_is_read_from_the_config_map(self) -> None:
        large = "# comment\n" * 30_000 + TOPOLOGY
        objects = release(topology=large)
        self.assertEqual(mounted_topology(workers(objects), objects), large)
        self.assertLess(len(str(workers(objects)["metadata"]["annotations"])), 256 * 1024)

    def test_the_config_map_that_released_pods_mount_still_exists(self) -> None:
        self.assertIn(("ConfigMap", "shop-redrive"), [(it["kind"], it["metadata"]["name"]) for it in release()])

    def test_the_job_checks_what_the_workers_load_at_startup(self) -> None:
        [container] = next(render.pod(it) for it in release() if it["kind"] == "Job")["spec"]["containers"]
        self.assertIn({"name": "REDRIVE_CHECK_STARTUP", "value": "true"}, container["env"])

    def test_the_job_skips_that_check_if_a_sidecar_may_write_the_files(self) -> None:
        objects = release(sidecars=[{"name": "agent", "image": "agent"}])
        [container] = next(render.pod(it) for it in objects if it["kind"] == "Job")["spec"]["containers"]
        self.assertNotIn("REDRIVE_CHECK_STARTUP", [it["name"] for it in container["env"]])

    def test_no_hook_runs_in_a_rollback(self) -> None:
        self.assertEqual(set().union(*map(hooks, release(**HOOKS))), {"pre-install", "pre-upgrade", "test"})

    def test_the_workers_need_no_hook_resource_so_an_upgrade_can_skip_the_hooks(self) -> None:
        objects = release(**HOOKS)
        for it in filter(hooks, objects):
            self.assertNotIn(it["metadata"]["name"], str(workers(objects)))
