"""The commands that Helm prints after an install fit the release."""

import re
import unittest

import render


class Notes(unittest.TestCase):
    def test_dead_letters_are_listed_for_each_pipeline_by_name(self) -> None:
        notes = render.notes(values={"topology": "edition = 2\n[pipeline.a]\nsource = 'a'\n[pipeline.b]\nsource = 'b'"})
        self.assertEqual(re.findall("redrive dlq groups(.*)", notes), [" --pipeline a", " --pipeline b"])

    def test_commands_run_in_the_monitor_or_else_in_the_first_worker(self) -> None:
        for enabled, target in (True, "deployment/shop-redrive-monitor"), (False, "shop-redrive-7"):
            notes = render.notes(values={"firstInstance": 7, "monitor": {"enabled": enabled}})
            self.assertEqual(set(re.findall(r"(?:exec|port-forward) (\S+)", notes)), {target})

    def test_the_sign_in_command_is_shown_unless_a_login_is_configured(self) -> None:
        for http, is_shown in ("", True), ("http.tokens-file = '/t'", False), ("http.oidc.audience = 'a'", False):
            notes = render.notes(values={"topology": f"edition = 2\n{http}\n[pipeline.a]\nsource = 'a'"})
            self.assertEqual("-- redrive sign-in" in notes, is_shown, http)
