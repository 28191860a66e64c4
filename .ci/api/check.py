#!/usr/bin/env python3
"""Fails if a Rust program written for a released commit might no longer compile.

Usage: .ci/api/check.py COMMIT...
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
from crates import Crates
from surface import Surface

ROOT = Path(__file__).resolve().parents[2]
# The libraries. An old release may lack some of them, or have them in other directories.
CRATES = [
    "pico",
    "pico_cli",
    "pico_core",
    "pico_io",
    "pico_shell",
    "pico_runtime_tokio",
    "pico_runtime_async_std",
]
# Version 0.1.3. Hidden items are part of the API of this release and of earlier ones.
LAST_WITH_HIDDEN_ITEMS = "236c2452b90c4e5258b128080d02de194be35e31"
# rustdoc's JSON output is unstable. Both APIs come from one toolchain, so its version does not
# affect the comparison.
RUSTDOC_FLAGS = ["-Zunstable-options", "--output-format=json", "--document-hidden-items"]


def libraries(tree: Path) -> list[str]:
    """Returns the `CRATES` that the workspace at `tree` has."""
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    packages = json.loads(subprocess.check_output(command, cwd=tree))["packages"]
    targets = [target for package in packages for target in package["targets"]]
    names = {target["name"] for target in targets if "lib" in target["kind"]}
    return [crate for crate in CRATES if crate in names]


def document(tree: Path) -> Crates:
    """Returns the rustdoc JSON of each library in the workspace at `tree`."""
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    crates = libraries(tree)
    files = {crate: target / "unlinked/doc" / f"{crate}.json" for crate in crates}
    for file in files.values():
        file.unlink(missing_ok=True)
    environment = {
        **os.environ,
        "CARGO_TARGET_DIR": str(target),
        "RUSTC_BOOTSTRAP": ",".join(CRATES),
        "RUSTDOCFLAGS": " ".join(RUSTDOC_FLAGS),
    }
    packages = [f"--package={crate.replace('_', '-')}" for crate in crates]
    packages += ["--all-features"]
    command = [str(ROOT / ".ci/unlinked"), "doc", "--quiet", "--locked", "--no-deps", "--lib"]
    subprocess.run([*command, *packages], cwd=tree, env=environment, check=True)
    return Crates({crate: json.loads(file.read_text()) for crate, file in files.items()})


def promises_hidden_items(commit: str) -> bool:
    command = ["git", "rev-list", "--max-count=1", f"{LAST_WITH_HIDDEN_ITEMS}..{commit}"]
    return not subprocess.check_output(command, cwd=ROOT)


def main(commits: list[str]) -> int:
    today = document(ROOT)
    status = 0
    for commit in commits:
        with tempfile.TemporaryDirectory() as tree:
            subprocess.run([ROOT / ".ci/extract", commit, tree], check=True)
            old = Surface(document(Path(tree)), with_hidden=promises_hidden_items(commit))
        breaks = old.breaks(today)
        for line in breaks:
            print(line)
            status = 1
        print(f"{len(breaks)} breaking changes since {commit[:8]}, in {len(old.offers)} facts")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) if len(sys.argv) > 1 else __doc__)
