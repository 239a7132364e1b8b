# Other runs draw their random tests with one fixed seed. This one tries a new seed each night. A fault that it finds
# becomes a topic of internal/store/enumerate, or a test of its own.
name: random
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  random:
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
      options: --init --privileged # the test of a full disk mounts a file system
    timeout-minutes: 120
    env:
      SEED: ${{ github.run_id }} # repeat a failure with: make test-random SEED=…
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # some tests run the last release beside this version
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: >-
          LONG=1 CONSENTD_SEED=$SEED RAPID_SEED=$SEED RAPID_CHECKS=1000 go test -count=1 -timeout=1h
          ./consent ./internal/rules/... ./internal/api/backend ./internal/store
      - run: env -u CI make test-random SEED="$SEED" # without CI, tests skip the programs that aren't installed
      - run: make chaos CHAOSSEED="$SEED"
  # A test that fails only now and then shows up here, rather than in somebody's pull request.
  repeat:
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-bookworm
      options: --init
    timeout-minutes: 240 # longer than Go's timeout, which prints the stacks of a hung test
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: env -u CI make test COUNT=20 # with CI, tests expect the programs that .ci/run installs
