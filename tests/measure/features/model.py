"""What a scenario consists of: a feature, its jobs, and their samples."""
import enum
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from features.lab import Lab

# The highest ratios between the two sizes that are not flagged. Both leave room for noise, and for
# the caches of the CPU.
CONSTANT = 2.0
LINEAR = 20.0


class Metric(enum.Enum):
    """Memory is in bytes, and the others are in seconds."""

    CPU = "CPU"
    MEMORY = "memory"
    TIME = "time"
    HELD_UP = "held up"


Sample = dict[Metric, float]
Measurement = Callable[[], Sample]


@dataclass(frozen=True)
class Job:
    name: str
    # A function to call in each round, or the sample of something that cannot be repeated.
    measurement: Measurement | Sample
    growth: float = CONSTANT
    targets: Sample = field(default_factory=dict)

    def sample(self) -> Sample:
        return self.measurement() if callable(self.measurement) else self.measurement


Jobs = Iterator[Job]


@dataclass(frozen=True)
class Feature:
    name: str
    usual_size: int
    # What the size counts.
    unit: str
    # Sets the feature up at a size, and yields the same jobs at every size. It resumes after the
    # last round of each job.
    scenario: Callable[[Lab, int], Jobs]
    # False if a limit of Pico determines the size, which `--scale` then leaves alone.
    is_scalable: bool = True
