"""An upgrade cannot change `app`."""

import json
import shutil
import tempfile
import threading
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import render

TOPOLOGY = (render.PROJECT / "topology/minimal.toml").read_text()
RENAMED = TOPOLOGY.replace('"shop"', '"store"')
CONFIG_MAP = "/api/v1/namespaces/sales/configmaps/shop-redrive"


def installed_config_map(topology: str) -> Any:
    objects = render.objects(render.text({"topology": topology}))
    return next(it for it in objects if (it["kind"], it["metadata"]["name"]) == ("ConfigMap", "shop-redrive"))


@contextmanager
def api_server(config_map: Any) -> Iterator[Path]:
    """Serves what a dry run reads, and yields its kubeconfig."""
    responses = {
        "/version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": []},
        "/api/v1": {
            "kind": "APIResourceList",
            "groupVersion": "v1",
            "resources": [{"name": "configmaps", "kind": "ConfigMap", "namespaced": True, "verbs": ["get"]}],
        },
        CONFIG_MAP: config_map,
    }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            found = responses.get(self.path.partition("?")[0])
            missing = {"kind": "Status", "apiVersion": "v1", "reason": "NotFound", "code": 404}
            body = json.dumps(found or missing).encode()
            self.send_response(200 if found else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server, tempfile.TemporaryDirectory() as folder:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
        }
        kubeconfig = Path(folder, "kubeconfig")
        kubeconfig.write_text(json.dumps(config))
        try:
            yield kubeconfig
        finally:
            server.shutdown()


def check(config_map: Any, topology: str) -> None:
    """Runs the chart's checks. The copy renders no object, because Helm would validate those against the server."""
    with api_server(config_map) as kubeconfig:
        ignored = shutil.ignore_patterns("tests", "*.yaml", "NOTES.txt")
        chart = shutil.copytree(render.CHART, kubeconfig.with_name("redrive"), ignore=ignored)
        for name in "Chart.yaml", "values.yaml":
            shutil.copy(render.CHART / name, chart)
        (chart / "templates/check.yaml").write_text('{{ include "redrive.check" . }}')
        arguments = ["template", "shop", chart, "-n", "sales", "--kube-version", "1.33.0", "-f", "-"]
        values = json.dumps({"topology": topology})
        render.helm(*arguments, "--dry-run=server", "--kubeconfig", kubeconfig, stdin=values)


class App(unittest.TestCase):
    def test_another_app_is_refused_with_the_line_to_keep(self) -> None:
        released = installed_config_map(TOPOLOGY)
        # Earlier versions of the chart do not have this key.
        del released["data"]["app"]
        with self.assertRaisesRegex(render.Refused, '`app` has changed from `shop` to `store`.*keep `app = "shop"`'):
            check(released, RENAMED)

    def test_an_install_and_any_other_change_are_accepted(self) -> None:
        check(None, RENAMED)
        check(installed_config_map(TOPOLOGY), TOPOLOGY.replace("10m", "20m"))

    def test_without_lookups_the_job_gets_the_installed_app(self) -> None:
        installed = installed_config_map(TOPOLOGY)
        objects = render.objects(render.text({"topology": RENAMED}))
        [container] = next(render.pod(it) for it in objects if it["kind"] == "Job")["spec"]["containers"]
        [variable] = [it for it in container["env"] if it["name"] == "REDRIVE_DEPLOYED_APP"]
        reference = variable["valueFrom"]["configMapKeyRef"]
        self.assertEqual(reference["name"], installed["metadata"]["name"])
        self.assertEqual(installed["data"][reference["key"]], "shop")
        self.assertTrue(reference["optional"], "an install has no ConfigMap yet")
