# Deploys a compose project from a GitHub workflow. See docs/reference/ci.md.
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
    description: Build the images on the runner, and push them to the cluster. With services in place of true, such as `web,migrate`, the others keep their images.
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
  preview:
    description: Deploy the stack as a preview, which shares nothing with production and expires. `stack` may then contain a branch's name.
    default: "false"
  expires:
    description: Time after its last deployment at which the preview is removed, with a unit. The default is 3d.
  preview-domain:
    description: The preview is served as STACK.DOMAIN. By default, STACK is put before each domain of the files.
  data-from:
    description: A stack whose newest backups fill the volumes of a new preview.
  remove:
    description: Remove the preview with its data, and deploy nothing. No other stack is removed.
    default: "false"

outputs:
  url:
    description: The first HTTPS address of the stack, if it has a domain.
    value: ${{ steps.deploy.outputs.url }}
  stack:
    description: The name of the preview, which differs from the input `stack` if that is no valid name.
    value: ${{ steps.deploy.outputs.stack }}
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
        python-version: "3.15"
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
        STACKYARD_PREVIEW: ${{ inputs.preview }}
        STACKYARD_EXPIRES: ${{ inputs.expires }}
        STACKYARD_PREVIEW_DOMAIN: ${{ inputs.preview-domain }}
        STACKYARD_DATA_FROM: ${{ inputs.data-from }}
        STACKYARD_REMOVE: ${{ inputs.remove }}
      run: bash "$GITHUB_ACTION_PATH/packaging/ci/deploy.sh"
