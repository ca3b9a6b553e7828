name: Set up the tests
description: Installs everything without which a test would be skipped, in a container with Debian 12 and Python.

inputs:
  tier:
    description: "`external` adds the servers and the other programs of `make test-external`."
    default: ""

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - name: Install the programs
      shell: bash
      env:
        TIER: ${{ inputs.tier }}
      run: |
        .github/actions/setup/install /opt/test-programs "$TIER"
        echo /opt/test-programs/bin >> "$GITHUB_PATH"
    - name: Install Telegraft, Playwright, the client libraries and the published histories
      shell: bash
      run: |
        git config --system --add safe.directory "$PWD"  # the checkout belongs to the runner's user
        make setup
        .venv/bin/python -m pip install --quiet --constraint constraints.txt --editable '.[browser,systems]'
        .venv/bin/python -m linearizability.tests.corpora
