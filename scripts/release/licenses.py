"""Prints the licence texts of all third-party code in the release binary.

usage: python3 scripts/release/licenses.py [--without-zig] TARGET

Crate metadata does not cover the C libraries that the `-sys` crates compile, so this script has a table of them.
"""

import argparse
import importlib.util
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[2]
SELECTION = ["--locked", "--features", "release"]
LICENSE_FILE = re.compile(r"(licen[cs]e|unlicense|copying|copyright)([-._].*)?", re.IGNORECASE)
NOTICE_FILE = re.compile(r"notice([-._].*)?", re.IGNORECASE)

# A crate without a licence file gets the standard text of the first of these that its manifest allows.
STANDARD_TEXTS = {"Apache-2.0": PROJECT / "LICENSE", "MIT": Path(__file__).with_name("MIT.txt")}


@dataclass(frozen=True)
class Vendored:
    """A C library whose source is part of a crate."""

    name: str
    crate: str
    license_file: str


# The key is the crate that links the library. A `-sys` crate that is not listed here is an error.
VENDORED: dict[str, Vendored | None] = {
    "curl-sys": Vendored("curl", "curl-sys", "curl/COPYING"),
    "libmimalloc-sys": Vendored("mimalloc", "libmimalloc-sys", "mimalloc/LICENSE"),
    "libz-sys": Vendored("zlib", "libz-sys", "src/zlib/LICENSE"),
    "openssl-sys": Vendored("OpenSSL", "openssl-src", "openssl/LICENSE.txt"),
    "rdkafka-sys": Vendored("librdkafka and the code that it bundles", "rdkafka-sys", "librdkafka/LICENSES.txt"),
    "zstd-sys": Vendored("Zstandard", "zstd-sys", "zstd/LICENSE"),
    # Written in Rust.
    "libz-rs-sys": None,
    # Bindings to the operating system.
    "core-foundation-sys": None,
    "linux-raw-sys": None,
    "security-framework-sys": None,
}

# A package in the output of `cargo metadata`.
Package = dict[str, Any]


@dataclass(frozen=True)
class Entry:
    """One licence text, and the component that it applies to."""

    component: str
    text: str


class LicenseError(Exception):
    """The licence text of a component cannot be found."""


def main(target: str, *, zig: bool) -> None:
    metadata = json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", target))
    packages: list[Package] = metadata["packages"]
    # `cargo metadata` also resolves the features of tests, so `cargo tree` decides which crates are linked.
    tree = cargo("tree", "--package", "redrive", "--target", target, "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = [
        package
        for package in sorted(packages, key=lambda package: (package["name"], package["version"]))
        if (package["name"], f"v{package['version']}") in linked and package["id"] not in metadata["workspace_members"]
    ]

    entries = [
        *(entry for crate in crates for entry in vendored_entries(crate, packages)),
        *toolchain_entries(zig=zig),
        Entry("JavaScript libraries of the web console", read(PROJECT / "crates/redrive-ops/assets/licenses.txt")),
        *(entry for crate in crates for entry in crate_entries(crate)),
    ]
    sys.stdout.buffer.write(render(entries, target).encode())


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, *SELECTION], cwd=PROJECT, encoding="utf-8")


def vendored_entries(crate: Package, packages: list[Package]) -> Iterator[Entry]:
    name = crate["name"]
    if name.endswith("-sys") and name not in VENDORED:
        raise LicenseError(f"crate `{name}` may contain a C library\nhint: add it to VENDORED in {__file__}")
    if library := VENDORED.get(name):
        sources = [package for package in packages if package["name"] == library.crate]
        if not sources:
            raise LicenseError(f"crate `{library.crate}` is not a dependency\nhint: update VENDORED in {__file__}")
        for source in sources:
            text = read(Path(source["manifest_path"]).parent / library.license_file)
            yield Entry(f"{library.name} (C source in {source['name']} {source['version']})", text)


def toolchain_entries(*, zig: bool) -> Iterator[Entry]:
    yield Entry("Rust standard library (MIT OR Apache-2.0)", read(STANDARD_TEXTS["Apache-2.0"]))
    if zig:
        # Zig links its own compiler runtime and LLVM's libunwind in place of libgcc_s.
        package = importlib.util.find_spec("ziglang")
        if package is None or package.origin is None:
            raise LicenseError("Python package `ziglang` is not installed\nhint: run `make dist`")
        directory = Path(package.origin).parent
        yield Entry("Zig compiler runtime", read(directory / "LICENSE"))
        yield Entry("LLVM libunwind", read(directory / "lib/libunwind/LICENSE.TXT"))


def crate_entries(crate: Package) -> Iterator[Entry]:
    directory = Path(crate["manifest_path"]).parent
    component = f"{crate['name']} {crate['version']} ({crate['license'] or 'see text'})"
    # Subdirectories hold the licences of copied code. Those of C libraries also cover code that is not compiled.
    paths = directory.glob("*" if VENDORED.get(crate["name"]) else "**/*")
    files = sorted(path for path in paths if path.is_file() and path.suffix != ".rs")
    licenses = [path for path in files if LICENSE_FILE.fullmatch(path.name)]
    notices = [path for path in files if NOTICE_FILE.fullmatch(path.name)]

    if crate["license_file"]:
        yield Entry(component, read(directory / crate["license_file"]))
    elif not any(path.parent == directory for path in licenses):
        choices = (crate["license"] or "").split(" OR ")
        is_plain_choice = all(" " not in choice for choice in choices)
        standard = next((text for name, text in STANDARD_TEXTS.items() if is_plain_choice and name in choices), None)
        if standard is None:
            raise LicenseError(
                f"crate {component} has no licence file\nhint: add its licence to STANDARD_TEXTS in {__file__}"
            )
        authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
        yield Entry(f"{component}, by {authors}", read(standard))
    for path in licenses + notices:
        yield Entry(f"{component}: {path.relative_to(directory)}", read(path))


def read(path: Path) -> str:
    text = path.read_text(encoding="utf-8", errors="replace") if path.is_file() else ""
    if not text.strip():
        raise LicenseError(f"licence file `{path}` is missing or empty")
    return text.strip("\n")


def render(entries: list[Entry], target: str) -> str:
    """Prints each distinct text once, below the components that it applies to."""
    components: dict[str, list[str]] = {}
    for entry in entries:
        components.setdefault(entry.text, []).append(entry.component)
    sections = [f"The redrive binary for {target} contains the following third-party software.\n"]
    for text, names in components.items():
        sections.append("\n".join(["=" * 80, *names, "-" * 80, text, ""]))
    return "\n".join(sections)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--without-zig", action="store_true", help="the Linux binary is linked by the system's linker")
    parser.add_argument("target")
    options = parser.parse_args()
    try:
        main(options.target, zig="linux" in options.target and not options.without_zig)
    except (LicenseError, subprocess.CalledProcessError) as error:
        sys.exit(f"dist: {error}")
