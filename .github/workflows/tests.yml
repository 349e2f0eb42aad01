name: Tests

on:
  push:
  pull_request:
  schedule:
    - cron: "23 2 * * 1-6"
    - cron: "23 2 * * 0" # also runs the tests of a release
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  quick:
    name: Checks and quick tests
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests read earlier releases from git
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: scripts/check
      # With CI=true, a test that needs root would fail instead of being skipped.
      - run: env -u CI scripts/test

  all:
    name: CI and all slow tests, and weekly those of a release
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Install conda-forge's Python, which the Debian package bundles
        run: |
          sudo "$CONDA/bin/conda" create --yes --prefix /opt/conda-python --override-channels --channel conda-forge \
            "python=$(cat .python-version)" pip
      - name: Install the servers that scripts/setup leaves out under systemd
        run: |
          sudo apt-get -qq update
          sudo apt-get -qq install -y --no-install-recommends haproxy nginx openssh-server prometheus redis-server
      # Some tests run polity as other users, who cannot enter the home directory.
      - run: sudo cp -r . /polity-ci
      # sudo resets PATH, so the scripts would not find this Python.
      - run: sudo /opt/conda-python/bin/python -m venv /polity-ci/.venv
      - run: sudo CI=true /polity-ci/.ci/run
      - run: sudo CI=true /polity-ci/scripts/release slow
      - if: github.event.schedule == '23 2 * * 0'
        run: sudo /polity-ci/scripts/release seeds alone tests
