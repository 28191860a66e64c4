"""Runs the jobs of each feature at both sizes in turn."""
import contextlib
import statistics
import time
from pathlib import Path

from features.errors import FAILURES, Skipped
from features.lab import Lab
from features.model import Feature, Job, Sample
from features.report import Report

# A job starts no further round after this time, so that a slow feature does not prolong the run.
JOB_SECONDS = 3


def run(features: list[Feature], programs: dict[str, Path], scale: float, rounds: int) -> Report:
    report = Report()
    for feature in features:
        size = max(round(feature.usual_size * scale), 1) if feature.is_scalable else feature.usual_size
        report.begin(feature, size)
        try:
            run_feature(feature, size, programs, rounds, report)
        except Skipped as reason:
            report.skip(reason)
        except FAILURES as error:
            report.fail("setup", error)
    report.summarize()
    return report


def run_feature(feature: Feature, size: int, programs: dict[str, Path], rounds: int, report: Report) -> None:
    with contextlib.ExitStack() as stack:
        usual_jobs = feature.scenario(Lab(stack, programs), size)
        large_jobs = feature.scenario(Lab(stack, programs), 10 * size)
        for usual, large in zip(usual_jobs, large_jobs, strict=True):
            try:
                report.add(usual, *alternate(usual, large, rounds))
            except FAILURES as error:
                report.fail(usual.name, error)


def alternate(usual: Job, large: Job, rounds: int) -> tuple[Sample, Sample]:
    deadline = time.monotonic() + JOB_SECONDS
    usual_samples = []
    large_samples = []
    for _ in range(rounds):
        usual_samples.append(usual.sample())
        large_samples.append(large.sample())
        if time.monotonic() > deadline:
            break
    return median(usual_samples), median(large_samples)


def median(samples: list[Sample]) -> Sample:
    return {metric: statistics.median(sample[metric] for sample in samples) for metric in samples[0]}
