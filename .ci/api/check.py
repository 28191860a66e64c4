#!/usr/bin/env python3
"""Fails if a Rust program written for a released commit might no longer compile.

Usage: .ci/api/check.py COMMIT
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
# Each library, with its directory. An old release may lack some of them.
CRATES = {
    "pico": "pico",
    "pico_core": "core",
    "pico_shell": "core/shell",
    "pico_runtime_tokio": "runtime-tokio",
    "pico_runtime_async_std": "runtime-async-std",
}
# rustdoc's JSON output is unstable. Both APIs come from one toolchain, so its version does not
# affect the comparison.
RUSTDOC_FLAGS = ["-Zunstable-options", "--output-format=json", "--document-hidden-items"]


def document(tree: Path) -> Crates:
    """Returns the rustdoc JSON of each library in the workspace at `tree`."""
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    crates = [crate for crate, folder in CRATES.items() if (tree / folder / "src/lib.rs").exists()]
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


def main(commit: str) -> int:
    with tempfile.TemporaryDirectory() as tree:
        subprocess.run([ROOT / ".ci/extract", commit, tree], check=True)
        old = Surface(document(Path(tree)))
    breaks = old.breaks(Surface(document(ROOT), old.paths))
    for line in breaks:
        print(line)
    print(f"{len(breaks)} breaking changes since {commit[:8]}, in {len(old.offers)} facts")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
