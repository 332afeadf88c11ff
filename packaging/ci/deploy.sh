#!/bin/bash
# Deploys the project in the current directory atomically, and writes a summary in Markdown.
# It exits with the code of `stack deploy`. action.yml describes the variables; install.sh runs first.
set -euo pipefail

client=$(dirname "$0")/../../.client/stackyard
summary=${STACKYARD_SUMMARY:-${GITHUB_STEP_SUMMARY:-/dev/null}}
timeout=${STACKYARD_TIMEOUT:-10m} # the job of an earlier commit may hold the stack's lock for as long
arguments=(--atomic --require-variables --output=plain "--timeout=$timeout" "--wait-lock=$timeout")
logs=$(mktemp -d)
trap 'rm -r "$logs"' EXIT

tell_github() { [ -z "${GITHUB_ACTIONS:-}" ] || printf '%s\n' "$1"; }

refuse() {
    echo "error: $1" >&2
    exit 2
}

# $1: an input, $2: its value, $3: the option for true, $4: the one for false, if any.
add_switch() {
    case $2 in
        true) arguments+=("$3") ;;
        false) arguments+=("${@:4}") ;;
        *) refuse "$1: '$2' is neither true nor false" ;;
    esac
}

# Adds each line of $2 as one argument, with the prefix $1.
add_lines() {
    while read -r line; do
        [ -z "$line" ] || arguments+=("$1$line")
    done <<<"$2"
}

deploy() {
    [ -n "${STACK_TOKEN:-}" ] ||
        refuse "the token is empty: store the output of 'stack token create NAME --stack STACK --remote' as the secret STACK_TOKEN, and check that this job may read it"
    add_switch build "${STACKYARD_BUILD:-true}" --build --no-build
    add_switch store-images "${STACKYARD_STORE_IMAGES:-true}" --store-images --with-registry-auth
    add_switch prune "${STACKYARD_PRUNE:-false}" --prune
    add_lines --compose-file= "${STACKYARD_FILES:-}"
    add_lines --env-file= "${STACKYARD_ENV_FILES:-}"
    add_lines "" "${STACKYARD_OPTIONS:-}"
    NO_COLOR=1 "$client" deploy "${arguments[@]}" -- "${STACKYARD_STACK:-}"
}

# Prints its input, if there is any, as a block of code under the heading $1.
section() { awk -v title="$1" 'NR == 1 { print "\n### " title "\n" } { print "    " substr($0, 1, 500) }'; }

# Containers write a part of the output, so GitHub must not take any of it for a command.
resume=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
tell_github "::stop-commands::$resume"
code=0
{ { deploy | tee "$logs/out"; } 2>&1 >&3 | tee "$logs/err"; } 3>&1 || code=$?
tell_github "::$resume::"

case $code in
    0) result="Deployed" ;;
    3) result="Rolled back" ;;
    *) result="Failed with exit code $code" ;;
esac
urls=$(sed -En 's|^[^ ]+: (https://[^ ]+) \(.*|\1|p' "$logs/out")
{
    echo "## $result${STACKYARD_STACK:+: $STACKYARD_STACK}"
    [ -z "$urls" ] || awk 'NR == 1 { print "" } { print "- <" $0 ">" }' <<<"$urls"
    if [ "$code" != 0 ]; then # without the output of the builds that succeeded
        awk '!/^warning: / { text = text $0 "\n" } /^[^ ]+: pushed, / { text = "" } END { printf "%s", text }' \
            <(tail -n 60 "$logs/err") | section Reason
    fi
    sed -n 's/^warning: //p' "$logs/err" | tail -n 40 | section Warnings
    sed -En '\|^[^ ]+: https://|d; 1,500p' "$logs/out" | section Changes
} >>"$summary"
printf 'url=%s\nexit-code=%s\n' "${urls%%$'\n'*}" "$code" >>"${GITHUB_OUTPUT:-/dev/null}"

if [ "$code" != 0 ]; then
    reason=$(sed -n '/^error: /,$p' "$logs/err" | tail -n 10 | tr -d '\r' | sed 's/%/%25/g')
    tell_github "::error title=$result::${reason//$'\n'/%0A}"
fi
exit "$code"
