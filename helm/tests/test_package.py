"""The packaged chart has the hooks of `helm test`, but none of the files in this folder."""

import tarfile
import tempfile
import unittest
from pathlib import Path

import render


class Package(unittest.TestCase):
    def test_helm_leaves_out_this_folder(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            render.helm("package", render.CHART, "--destination", folder)
            with tarfile.open(next(Path(folder).glob("*.tgz"))) as archive:
                names = archive.getnames()
        self.assertIn("redrive/templates/tests/canary.yaml", names)
        self.assertEqual([name for name in names if name.startswith("redrive/tests/")], [])
