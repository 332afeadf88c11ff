# Deploys a compose project from a GitHub workflow. See docs/ci.md.
name: Deploy with Stackyard
description: Build a compose project, deploy it to a Stackyard cluster, and roll back if it fails.

inputs:
  token:
    description: The text that `stack token create --remote` prints. Keep it in a secret.
    required: true
  stack:
    description: Name of the stack. The default is `name:` in the file, or the name of its directory.
  files:
    description: Compose files, one on each line. The default is compose.yaml or docker-compose.yml.
  env-files:
    description: Environment files to use instead of .env, one on each line.
  build:
    description: Build the images on the runner, and push them to the cluster.
    default: "true"
  store-images:
    description: Copy images from registries into the cluster, so that nodes need no login later.
    default: "true"
  prune:
    description: Remove services that are no longer in the files.
    default: "false"
  timeout:
    description: Time after which a deployment that has not converged is rolled back. The job waits as long for an earlier deployment of the stack.
    default: 10m
  options:
    description: Further arguments of `stack deploy`, one on each line, such as `--profile=workers`.

outputs:
  url:
    description: The first HTTPS address of the stack, if it has a domain.
    value: ${{ steps.deploy.outputs.url }}
  exit-code:
    description: The exit code of `stack deploy`; 3 means that it was rolled back.
    value: ${{ steps.deploy.outputs.exit-code }}

runs:
  using: composite
  steps:
    - id: found
      shell: bash
      run: echo "python-path=$(bash "$GITHUB_ACTION_PATH/packaging/ci/find-python.sh")" >>"$GITHUB_OUTPUT"
    - id: python
      if: steps.found.outputs.python-path == ''
      continue-on-error: true # it has no builds for Debian; install.sh then says what to install
      uses: actions/setup-python@v6
      with:
        python-version: "3.12"
        update-environment: false
    - shell: bash
      env:
        STACKYARD_PYTHON: ${{ steps.found.outputs.python-path || steps.python.outputs.python-path }}
      run: bash "$GITHUB_ACTION_PATH/packaging/ci/install.sh"
    - id: deploy
      shell: bash
      env:
        STACK_TOKEN: ${{ inputs.token }}
        STACKYARD_STACK: ${{ inputs.stack }}
        STACKYARD_FILES: ${{ inputs.files }}
        STACKYARD_ENV_FILES: ${{ inputs.env-files }}
        STACKYARD_BUILD: ${{ inputs.build }}
        STACKYARD_STORE_IMAGES: ${{ inputs.store-images }}
        STACKYARD_PRUNE: ${{ inputs.prune }}
        STACKYARD_TIMEOUT: ${{ inputs.timeout }}
        STACKYARD_OPTIONS: ${{ inputs.options }}
      run: bash "$GITHUB_ACTION_PATH/packaging/ci/deploy.sh"
