#!/bin/bash
# Deploys the project in the current directory atomically, and writes a summary in Markdown.
# It can also deploy or remove a preview. It exits with the client's code.
# action.yml describes the variables; install.sh runs first.
set -euo pipefail

client=$(dirname "$0")/../../.client/stackyard
summary=${STACKYARD_SUMMARY:-${GITHUB_STEP_SUMMARY:-/dev/null}}
timeout=${STACKYARD_TIMEOUT:-10m} # the job of an earlier commit may hold the stack's lock for as long
arguments=(--atomic --require-variables --output=plain "--timeout=$timeout" "--wait-lock=$timeout")
stack=${STACKYARD_STACK:-}
is_preview=${STACKYARD_PREVIEW-false} # an empty value is refused, or a slip would deploy production
removes=${STACKYARD_REMOVE:-false}
longest_name=40 # leaves room for more words in a label of DNS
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

# $1: true, false, or services with commas or white space between them.
add_builds() {
    local services
    read -r -d '' -a services <<<"${1//,/ }" || true # it fails at the end of the text
    case ${services[*]} in
        true) arguments+=(--build) ;;
        false) arguments+=(--no-build) ;;
        "") refuse "build: '$1' is neither true, false nor a list of services" ;;
        *) arguments+=("${services[@]/#/--build-only=}") ;;
    esac
}

# Adds each line of $2 as one argument, with the prefix $1.
add_lines() {
    while read -r line; do
        [ -z "$line" ] || arguments+=("$1$line")
    done <<<"$2"
}

# Adds the option $1 with the value $2, unless that is empty.
add_value() { [ -z "$2" ] || arguments+=("$1=$2"); }

# Prints a valid name for the text $1, which may contain a branch's name. A name that had to be
# changed ends with a checksum, so that feature/a and feature-a get different previews.
preview_name() {
    local plain checksum
    plain=$(printf %s "$1" | LC_ALL=C tr '[:upper:]' '[:lower:]' | LC_ALL=C tr -c 'a-z0-9' -)
    if [[ $plain == "$1" && $plain != -* && $plain != *- && ${#plain} -le $longest_name ]]; then
        printf %s "$plain"
        return
    fi
    checksum=$(printf %s "$1" | cksum)
    checksum=$(printf %08x "${checksum%% *}")
    printf '%s-%s' "${plain:0:longest_name-${#checksum}-1}" "$checksum" | sed 's/^-*//'
}

deploy() {
    [ -n "${STACK_TOKEN:-}" ] ||
        refuse "the token is empty: store the output of 'stack token create NAME --stack STACK --remote' as the secret STACK_TOKEN, and check that this job may read it"
    add_switch preview "$is_preview" --preview
    [ "$is_preview" = false ] || [ -n "$stack" ] ||
        refuse "preview: a preview needs a name of its own: set the input 'stack', such as shop-pr-17"
    case $removes in
        true) remove_preview; return ;;
        false) ;;
        *) refuse "remove: '$removes' is neither true nor false" ;;
    esac
    add_value --expires "${STACKYARD_EXPIRES:-}"
    add_value --preview-domain "${STACKYARD_PREVIEW_DOMAIN:-}"
    add_value --data-from "${STACKYARD_DATA_FROM:-}"
    add_builds "${STACKYARD_BUILD:-true}"
    add_switch store-images "${STACKYARD_STORE_IMAGES:-true}" --store-images --with-registry-auth
    add_switch prune "${STACKYARD_PRUNE:-false}" --prune
    add_lines --compose-file= "${STACKYARD_FILES:-}"
    add_lines --env-file= "${STACKYARD_ENV_FILES:-}"
    add_lines "" "${STACKYARD_OPTIONS:-}"
    NO_COLOR=1 "$client" deploy "${arguments[@]}" -- "$stack"
}

remove_preview() {
    [ "$is_preview" = true ] || refuse "remove: only a preview is removed: set the input 'preview' too"
    NO_COLOR=1 "$client" rm --preview -- "$stack"
}

# Prints its input, if there is any, as a block of code under the heading $1.
section() { awk -v title="$1" 'NR == 1 { print "\n### " title "\n" } { print "    " substr($0, 1, 500) }'; }

if [ "$is_preview" = true ] && [ -n "$stack" ]; then
    stack=$(preview_name "$stack")
    echo "stack=$stack" >>"${GITHUB_OUTPUT:-/dev/null}"
fi

# Containers write a part of the output, so GitHub must not take any of it for a command.
resume=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
tell_github "::stop-commands::$resume"
code=0
{ { deploy | tee "$logs/out"; } 2>&1 >&3 | tee "$logs/err"; } 3>&1 || code=$?
# The printed command is of no use to the author of a workflow, who sets inputs.
accepts=$(sed -n '/^  stack deploy /p' "$logs/err" | { grep -oE -- "--accept ('[^']*'|[^ ]+)" || true; } | tr -d "'" | sed 's/ /=/')
[ -z "$accepts" ] || printf "In a workflow, add these lines to the input 'options':\n%s\n" "$accepts" | tee -a "$logs/err" >&2
tell_github "::$resume::"

case $code,$removes in
    0,true) result="Removed" ;;
    0,*) result="Deployed" ;;
    3,*) result="Rolled back" ;;
    *) result="Failed with exit code $code" ;;
esac
urls=$(sed -En 's|^[^ ]+: (https://[^ ]+) \(.*|\1|p' "$logs/out")
{
    echo "## $result${stack:+: $stack}"
    [ -z "$urls" ] || awk 'NR == 1 { print "" } { print "- <" $0 ">" }' <<<"$urls"
    awk '/^Preview [^ ]+ expires at / { print "\n" $0 "." }' "$logs/out"
    sed -n 's/^note: the preview has /has /p' "$logs/err" | section "Unlike production, the preview"
    if [ "$code" != 0 ]; then # without the output of the builds that succeeded
        awk '!/^warning: / { text = text $0 "\n" } /^[^ ]+: pushed, / { text = "" } END { printf "%s", text }' \
            <(tail -n 60 "$logs/err") | section Reason
    fi
    sed -n 's/^warning: //p' "$logs/err" | tail -n 40 | section Warnings
    sed -En '\|^[^ ]+: https://|d; /^Preview [^ ]+ expires at /d; 1,500p' "$logs/out" | section Changes
} >>"$summary"
printf 'url=%s\nexit-code=%s\n' "${urls%%$'\n'*}" "$code" >>"${GITHUB_OUTPUT:-/dev/null}"

if [ "$code" != 0 ]; then
    reason=$(sed -n '/^error: /,$p' "$logs/err" | tail -n 10 | tr -d '\r' | sed 's/%/%25/g')
    tell_github "::error title=$result::${reason//$'\n'/%0A}"
fi
exit "$code"
