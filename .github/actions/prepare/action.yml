name: Prepare
description: Adds to the Rust image what the gates do not install themselves.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - shell: bash
      run: |
        rustup component add clippy rustfmt
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        # A fetch from the checkout names this folder instead.
        git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
