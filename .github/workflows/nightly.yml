name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of an earlier run to repeat; empty for a fresh one
        required: false

permissions:
  contents: read

jobs:
  deploy:
    runs-on: ubuntu-latest
    timeout-minutes: 35
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the rolling upgrade starts from an earlier release
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: sudo apt-get update && sudo apt-get install --yes buildah debian-archive-keyring debootstrap nginx prometheus
      - run: make setup
      - name: Test the deployment files, as root for the network namespaces
        run: sudo --preserve-env=PATH make test-deploy

  newest-python:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: make test-default test-long

  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 355
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: constraints.txt
      - name: Install etcd, which the harness also tests
        run: sudo apt-get update && sudo apt-get install --yes etcd-server
      - run: make nightly MINUTES=300
        env:
          SEED: ${{ inputs.seed }}
      - name: Add the verdicts to the job summary
        if: ${{ !cancelled() && hashFiles('runs/nightly/summary.md') != '' }}
        run: cat runs/nightly/summary.md >> "$GITHUB_STEP_SUMMARY"
      - name: Upload the reports
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: nightly-reports
          path: |
            runs/
            !runs/**/latest/**
            !runs/**/*.data/**
