#!/bin/bash
# Installs the client of this copy of the repository as .client/stackyard in it, for deploy.sh.
# It needs PyPI, and Python 3.15 or newer: that of STACKYARD_PYTHON, or else one from the PATH.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
client=$root/.client
unset STACK_TOKEN
# These are meant for the job's own project, and would redirect or break the installation.
unset PYTHONHOME PYTHONPATH PIP_CONSTRAINT PIP_PREFIX PIP_TARGET PIP_USER

refuse_without_python() {
    cat >&2 <<'END'
error: the client needs Python 3.15 or newer with venv or pip, and this machine has none.
Install it in an earlier step, as with `uv python install 3.15`, or run the job in a container such as python:3.15.
END
    exit 2
}

# Prints the command that lets the Python $1 find its shared library, if it needs one. The builds in
# GitHub's tool cache look for it below /opt/hostedtoolcache, wherever the runner has put them.
library_setting() {
    if [[ -n ${RUNNER_TOOL_CACHE:-} && $1 == "$RUNNER_TOOL_CACHE"/* ]]; then
        # shellcheck disable=SC2016 # it is expanded when the command runs
        printf 'export LD_LIBRARY_PATH=%q${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}\n' "${1%/bin/*}/lib"
    fi
}

install_with() {
    local python=$1 pip
    eval "$(library_setting "$python")"
    if "$python" -I -c 'from ensurepip import version' 2>/dev/null; then
        "$python" -I -m venv --clear "$client/venv"
        pip=("$client/venv/bin/python" -I -m pip)
    else
        "$python" -I -m venv --clear --without-pip "$client/venv"
        pip=("$python" -m pip --python "$client/venv/bin/python")
    fi
    pip+=(install --quiet --disable-pip-version-check --no-compile --no-deps)
    "${pip[@]}" --require-hashes --requirement "$root/requirements.lock"
    "${pip[@]}" "$root"

    rm -f "$client/stackyard" # or a link there would be written through
    {
        echo '#!/bin/bash'
        library_setting "$python"
        # With -I, no module of the job's PYTHONPATH takes the place of one of the client.
        printf 'exec %q -I %q "$@"\n' "$client/venv/bin/python" "$client/venv/bin/stackyard"
    } >"$client/stackyard"
    chmod +x "$client/stackyard"
}

# A runner that keeps its directories may have a client whose Python was in another job's container.
if ! "$client/stackyard" --version >/dev/null 2>&1; then
    python=${STACKYARD_PYTHON:-$(bash "$root/packaging/ci/find-python.sh")}
    [ -n "$python" ] || refuse_without_python
    install_with "$python"
fi
# Later steps get only this program, and keep their own `python` and `stack`.
echo "$client" >>"${GITHUB_PATH:-/dev/null}"
"$client/stackyard" --version
