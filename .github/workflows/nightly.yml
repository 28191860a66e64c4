# Searches for new bugs with new simulator seeds and with the fuzzers. A failed job uploads the
# cases or inputs that reproduce the failure.
name: Nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95.0"

jobs:
  swarm:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/full swarm
        # A seed that hangs fails this step before the job's timeout, so the log is still uploaded.
        timeout-minutes: 105
        env:
          PICO_SWARM_MINUTES: "60"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: failure()
        with:
          name: swarm
          path: target/swarm-results

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/full fuzz
        timeout-minutes: 165
        env:
          # For each target. 40 targets take 100 minutes on two cores.
          PICO_FUZZ_SECONDS: "300"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: failure()
        with:
          name: fuzz
          path: |
            fuzz/artifacts
            fuzz/target/*.log
