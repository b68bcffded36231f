# Makes the files of a release for a tag, and a dry run for a branch. A person publishes them (CONTRIBUTING.md#make-a-release).
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  # CI leaves out the tests of upgrades, secrets, the browser, the simulator's failpoints and the operators' pages.
  all-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: node:20-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # Tests build earlier versions from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: scripts/install-peers.sh --all
      - run: npm ci
      - run: npm run test:all

  release:
    needs: [ci, all-tests]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: node:20-bookworm
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: scripts/install-peers.sh
      - run: npm ci
      - if: github.ref_type != 'tag'
        run: npm run release -- --dry-run
      - if: github.ref_type == 'tag'
        run: |
          npm run release
          if [ ! -f "release/quipudb-${GITHUB_REF_NAME#v}.tgz" ]; then
            echo "the tag $GITHUB_REF_NAME is not the version in packages/core/src/version.ts; correct one of them" >&2
            exit 1
          fi
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: release/
          if-no-files-found: error
