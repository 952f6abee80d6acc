"""Renders the chart by the real Helm. As a program: a value set as JSON on stdin, its objects as JSON on stdout."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
PROJECT = HERE.parent.parent
CHART = PROJECT / "helm"
INSTALLED = shutil.ignore_patterns(".venv", "node_modules")
MAJOR = os.environ.get("REDRIVE_HELM", "4")
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class Refused(Exception):
    """Helm's words."""


def helm(*arguments, stdin=None):
    ran = subprocess.run([PROJECT / "scripts/helm", MAJOR, *arguments], input=stdin, capture_output=True, text=True)
    if ran.returncode:
        raise Refused(ran.stdout + ran.stderr)
    return ran.stdout


def text(values=None, files=(), sets=(), release="shop", namespace="sales", kubernetes="1.33.0", chart=CHART):
    """`files` are the chart's own; `sets` are as for --set. Without a topology among the values it has the minimal one."""
    values = {"topology": (PROJECT / "topology/minimal.toml").read_text(), **(values or {})}
    arguments = [word for file in files for word in ("-f", CHART / file)] + ["-f", "-"]
    arguments += [word for given in sets for word in ("--set", given)]
    return helm("template", release, chart, "-n", namespace, "--kube-version", kubernetes, *arguments, stdin=json.dumps(values))


def notes(**given):
    """The rendered NOTES.txt. `helm template` omits it, so a copy of the chart renders it into an object."""
    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, Path(folder, "redrive"), ignore=INSTALLED)
        (chart / "templates/notes.yaml").write_text(
            'kind: Notes\nmetadata: {name: notes}\ntext: {{ include "redrive/templates/NOTES.txt" . | toJson }}'
        )
        return next(it["text"] for it in objects(text(**given, chart=chart)) if it["kind"] == "Notes")


def objects(rendered):
    found = [it for it in yaml.load_all(rendered, LOADER) if it]
    return sorted(found, key=lambda it: (it["kind"], it["metadata"]["name"]))


def pod(it):
    """The template of a workload, or a pod itself; None for any other object."""
    return it if it["kind"] == "Pod" else it["spec"]["template"] if it["kind"] in ("StatefulSet", "Deployment", "Job") else None


if __name__ == "__main__":
    json.dump(objects(text(**json.load(sys.stdin))), sys.stdout)
