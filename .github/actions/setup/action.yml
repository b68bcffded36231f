name: Set up
description: Prepares a Debian container for the scripts of this repository.
runs:
  using: composite
  steps:
    # The checkout belongs to another user than the container's root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # scripts/install-peers.sh uses it for the tools that Debian lacks.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
