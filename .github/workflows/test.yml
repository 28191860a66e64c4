# Runs the checks that every change must pass. The release workflow calls this one.
name: Test

on:
  pull_request:
  workflow_call:

permissions:
  contents: read

# A new commit cancels the run for the previous commit of its pull request.
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: "1.95.0"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          # The compatibility checks need the commit of the last release.
          fetch-depth: 0
          persist-credentials: false
      - name: Allow the tests to create namespaces, and to listen on port 53
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 net.ipv4.ip_unprivileged_port_start=53
      - name: Install the programs that tests need
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends pebble caddy haproxy nginx nghttp2-client
          sudo systemctl disable --now caddy haproxy nginx
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/run
