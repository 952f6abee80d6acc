"""Lists the items that a user of the `redrive` crate can reach, from the workspace's rustdoc JSON.

usage: public_items.py RUSTDOC_DIRECTORY

The list has names but no signatures, auto traits or blanket implementations, which vary with the Rust version.
"""

import gc
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import workspace
from api import IGNORED_TRAITS, Crate
from workspace import Json

HEADER = """# Generated. To update: scripts/public-api record
# A type in parentheses has no path in `redrive`, but a public field or signature exposes it."""


def mentioned_ids(node: Any) -> Iterator[str]:
    """The types and traits in a signature."""
    if isinstance(node, dict):
        if "path" in node and "id" in node:
            yield node["id"]
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from mentioned_ids(child)


def field_ids(kind: Json | str) -> list[str]:
    if isinstance(kind, str):
        return []
    ((shape, value),) = kind.items()
    return value if shape == "tuple" else value["fields"]


def describe(crate: Crate, item: Json, path: str, exposed: list[str]) -> Iterator[str]:
    """Yields a line for the item and for each member. Adds the types that they mention to `exposed`."""
    ((kind, inner),) = item["inner"].items()
    exposed += mentioned_ids(inner)
    members, traits = [], set()
    if kind in ("struct", "variant"):
        members += field_ids(inner["kind"])
    elif kind in ("enum", "trait"):
        members += inner["variants" if kind == "enum" else "items"]
    for block in (crate.item(impl)["inner"]["impl"] for impl in inner.get("impls", [])):
        if block["trait"] is None:
            members += block["items"]
        elif not (block["is_synthetic"] or block["blanket_impl"]) and item["id"] in mentioned_ids(block["for"]):
            traits.add(block["trait"]["path"].split("::")[-1])
            # Such as the target of `Deref`.
            exposed += mentioned_ids([crate.item(member)["inner"].get("assoc_type") for member in block["items"]])
    yield f"{path} {kind}: {', '.join(sorted(traits - IGNORED_TRAITS))}".removesuffix(": ")
    for member in (crate.item(member) for member in members if member in crate.index):
        yield from describe(crate, member, f"{path}::{member['name']}", exposed)


def public_items(crate: Crate) -> Iterator[str]:
    pending, seen = list(crate.paths), set()
    while pending:
        item_id = pending.pop()
        if item_id in seen:
            continue
        seen.add(item_id)
        paths = sorted(crate.paths.get(item_id, []), key=lambda path: (len(path), path))
        if item_id in crate.index and item_id not in crate.foreign:
            item = crate.item(item_id)
            path = paths.pop(0) if paths else f"({item_id.split(':')[0]}::{item['name']})"
            yield from describe(crate, item, path, pending)
        yield from (f"{alias} use" for alias in paths)


if __name__ == "__main__":
    # The documents have millions of objects and no cycles.
    gc.disable()
    print(HEADER, *sorted(public_items(Crate(workspace.load(Path(sys.argv[1]), "redrive"), []))), sep="\n")
