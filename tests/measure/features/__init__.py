"""Times Pico's features at their usual size and at ten times that size.

Run it manually on Linux, as root, with `unshare`, `mount` and `ip` installed, and a hard limit of
20,000 file descriptors:

    python3 tests/measure/features target/release/pico [--only NAME,...]

Each feature is set up at both sizes, and each job alternates between them, so that background load
affects them equally. A figure is the median over the rounds. Nodes and agents have one worker, and
log as they do by default. A job fails if any response or exit status is not the expected one.

  CPU       the CPU time of the Pico processes that take part, for one operation
  memory    their peak resident memory
  time      the elapsed time
  held up   the longest delay of a request for an unrelated endpoint, at each size

A row is flagged with "!" if it grows faster than its job should, or exceeds a target. The exit
status is 1 if a job has failed. To add a feature, extend a table in the package `scenarios`.
"""
