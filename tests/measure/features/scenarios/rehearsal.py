"""Rehearsals of a failure in the simulator."""
from features import meters
from features.lab import Lab
from features.model import LINEAR, Feature, Job, Jobs

# The simulated load ends this long after the last fault.
MARGIN_SECONDS = 20


def rehearse(lab: Lab, *flags: str) -> Jobs:
    simulator = lab.program("pico-sim")
    case = ["--deployment", *flags]
    yield Job("pico-sim rehearse, one seed", meters.command(lab, simulator, "rehearse", *case, "--seeds=0"), LINEAR)
    yield Job("pico-sim report",
              meters.command(lab, simulator, "report", *case, "--seed=0", "-o", f"{lab.directory}/report.html"), LINEAR)


def nodes(lab: Lab, count: int) -> Jobs:
    return rehearse(lab, "--failure=crash", f"--nodes={count}")


def duration(lab: Lab, seconds: int) -> Jobs:
    fault = f"{{fault: crash, who: node-0, at: {seconds - MARGIN_SECONDS}s, back: 5s}}"
    return rehearse(lab, lab.write("crash.case.yaml", [f"faults: [{fault}]\n"]))


FEATURES = [
    Feature("rehearsal-nodes", 3, "nodes", nodes, is_scalable=False),
    Feature("rehearsal-duration", 90, "simulated seconds", duration, is_scalable=False),
]
