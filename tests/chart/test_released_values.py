"""The chart keeps the values of the releases. See docs/operations/compatibility.md."""

import shutil
import tempfile
import unittest
from pathlib import Path

import render
import yaml
from accepted_values import accepted

RELEASES = sorted(chart.parent for chart in (render.PROJECT / "tests/compat/baseline").glob("*/chart"))


class ReleasedValues(unittest.TestCase):
    def test_every_released_value_is_still_in_the_schema(self) -> None:
        released = {line for release in RELEASES for line in (release / "chart/accepted.txt").read_text().splitlines()}
        self.assertEqual(sorted(released - accepted(render.CHART)), [])

    def test_a_copy_of_the_released_values_file_still_renders(self) -> None:
        for release in RELEASES:
            with self.subTest(release.name):
                values = yaml.safe_load((release / "chart/values.yaml").read_text())
                values["topology"] = (release / "topology/minimal.toml").read_text()
                self.assertIn("StatefulSet", [it["kind"] for it in render.objects(render.text(values))])

    def test_an_upgrade_that_reuses_the_released_values_renders(self) -> None:
        # With --reuse-values, the old chart's defaults replace the new chart's.
        for release in RELEASES:
            with self.subTest(release.name), tempfile.TemporaryDirectory() as folder:
                chart = shutil.copytree(render.CHART, Path(folder, "redrive"))
                shutil.copy(release / "chart/values.yaml", chart)
                self.assertEqual(render.objects(render.text(chart=chart)), render.objects(render.text()))
                with_monitor = render.objects(render.text({"monitor": {"enabled": True}}, chart=chart))
                self.assertIn("Deployment", [it["kind"] for it in with_monitor])
