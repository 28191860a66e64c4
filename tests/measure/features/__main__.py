"""Parses the arguments, and enters a network namespace."""
import argparse
import os
import resource
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

# Python has put this package's own directory there, in which it cannot find the package.
sys.path[0] = str(Path(__file__).resolve().parent.parent)

import features
from features import runner
from features.lab import BUILD_COMMANDS
from features.scenarios import FEATURES


def parse_arguments() -> argparse.Namespace:
    names = [feature.name for feature in FEATURES]
    parser = argparse.ArgumentParser(description=features.__doc__, epilog=f"features: {' '.join(names)}",
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pico", type=Path)
    parser.add_argument("--only", metavar="NAME,...", type=lambda text: text.split(","), default=names,
                        help="the features to run")
    parser.add_argument("--scale", type=float, default=1, help="a factor for all sizes")
    parser.add_argument("--rounds", type=int, default=5, help="the maximum number of rounds of a job")
    for program in BUILD_COMMANDS:
        parser.add_argument(f"--{program}", dest=program, type=Path, metavar="FILE",
                            help="by default, the file of that name beside pico")
    arguments = parser.parse_args()
    if unknown := set(arguments.only) - set(names):
        parser.error(f"--only: unknown feature {', '.join(sorted(unknown))}; see --help")
    if arguments.scale <= 0 or arguments.rounds <= 0:
        parser.error("--scale and --rounds must be positive")
    if not arguments.pico.is_file():
        parser.error(f"{arguments.pico} is not a file")
    return arguments


def isolate(home: Path) -> None:
    """Hides the machine's name servers, and the user's profiles and variables."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    (home / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    subprocess.run(["mount", "--bind", home / "resolv.conf", "/etc/resolv.conf"], check=True)
    os.environ.clear()
    os.environ["HOME"] = str(home)
    os.chdir(home)


def main() -> int:
    arguments = parse_arguments()
    if "PICO_IN_NAMESPACE" not in os.environ:
        command = ["unshare", "--net", "--mount", sys.executable, *sys.argv]
        os.execvpe(command[0], command, {**os.environ, "PICO_IN_NAMESPACE": "1"})
    programs = {"pico": arguments.pico.absolute()}
    for name in BUILD_COMMANDS:
        programs[name] = (vars(arguments)[name] or arguments.pico.with_name(name)).absolute()
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    # As an exception, the signal also stops the child processes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    selected = [feature for feature in FEATURES if feature.name in arguments.only]
    with tempfile.TemporaryDirectory(prefix="pico-features-") as home:
        isolate(Path(home))
        report = runner.run(selected, programs, arguments.scale, arguments.rounds)
    return 1 if report.failures else 0


if __name__ == "__main__":
    sys.exit(main())
