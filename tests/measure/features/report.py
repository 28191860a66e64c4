"""Prints the results, and flags those that are out of line."""
import time

from features.model import Feature, Job, Metric, Sample

# No change or query should hold up other requests for longer.
HELD_UP_TARGET_SECONDS = 0.02

ROW = "{:<58} {:<6} {:>9} {:>9} {:>6}  {}"


class Report:
    def __init__(self) -> None:
        self.failures: list[str] = []
        self._flagged: list[str] = []
        self._skipped: list[str] = []
        self._feature = ""
        self._began = time.monotonic()

    def begin(self, feature: Feature, size: int) -> None:
        self._feature = feature.name
        print()
        print_row(f"{feature.name} ({feature.unit})", "", f"{size:,}", f"{10 * size:,}", "ratio", "")

    def add(self, job: Job, usual: Sample, large: Sample) -> None:
        for metric in usual:
            if metric is Metric.HELD_UP:
                continue
            ratio = large[metric] / usual[metric] if usual[metric] > 0 else float("nan")
            notes = []
            flags = []
            if ratio > job.growth:
                flags.append(f"{metric.value} grows {ratio:.1f} times, instead of at most {job.growth:g}")
            flags += check_target(metric, max(usual[metric], large[metric]), job.targets.get(metric))
            if metric is Metric.CPU and Metric.HELD_UP in usual:
                delays = [usual[Metric.HELD_UP], large[Metric.HELD_UP]]
                notes.append(f"held up {delays[0] * 1e3:.1f}, {delays[1] * 1e3:.1f} ms")
                flags += check_target(Metric.HELD_UP, max(delays), HELD_UP_TARGET_SECONDS)
            self._flagged += [f"{self._feature}: {job.name}: {flag}" for flag in flags]
            print_row(f"{'!' if flags else ' '} {job.name}", metric.value, format_value(metric, usual[metric]),
                      format_value(metric, large[metric]), f"{ratio:.1f}", *notes or [""])

    def fail(self, job: str, error: Exception) -> None:
        print(f"! {job}: failed: {error}", flush=True)
        self.failures.append(f"{self._feature}: {job}: {error}")

    def skip(self, reason: Exception) -> None:
        print(f"  skipped: {reason}", flush=True)
        self._skipped.append(f"{self._feature}: {reason}")

    def summarize(self) -> None:
        print(f"\nFinished in {time.monotonic() - self._began:.0f} s.")
        for title, lines in (("Skipped", self._skipped), ("Flagged", self._flagged), ("Failed", self.failures)):
            print(f"{title}: {len(lines)}", *lines, sep="\n  ")


def check_target(metric: Metric, value: float, target: float | None) -> list[str]:
    if target is None or value <= target:
        return []
    return [f"{metric.value} {format_value(metric, value)}, instead of at most {format_value(metric, target)}"]


def print_row(*cells: str) -> None:
    print(ROW.format(*cells).rstrip(), flush=True)


def format_value(metric: Metric, value: float) -> str:
    if metric is Metric.MEMORY:
        return f"{value / 2**20:.0f} MiB" if value >= 2**20 else f"{value / 2**10:.1f} KiB"
    if value >= 1:
        return f"{value:.2f} s"
    return f"{value * 1e3:.1f} ms" if value >= 1e-3 else f"{value * 1e6:.0f} µs"
