# shellcheck shell=sh
# The steps of 'stack node add', 'reboot' and 'uninstall' on a host; steps.py calls them.
# Each can be repeated. What a step adds to the host is recorded first, so that it can be undone.
# The steps for the host's firewall are in firewall.sh.

RECORD=/var/lib/stackyard-setup
SUDOERS=/etc/sudoers.d/zz-stackyard # of several rules the last one counts
SOCKET=/run/stackyard/stackd.sock
ENGINE_DATA=/var/lib/docker
FORWARDING=/proc/sys/net/ipv4/ip_forward
REDIRECTS=/proc/sys/net/ipv4/conf/all/accept_redirects # the kernel sets it with the former
CLOSE_WAIT=/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait # stack-netd raises it
APT_LOG=/var/log/stackyard-apt.log
APT_IS_LOCKED='not get lock'
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

# Prints what the node says of its cluster, as JSON; nothing without stackd.
membership() {
    if [ -S $SOCKET ] && docker -H unix://$SOCKET info --format '{{json .Swarm}}'; then return; fi
    [ ! -e /var/lib/stackyard/membership.json ] ||
        fail "it is a node whose stackd does not answer: see 'systemctl status stackd docker'"
}

# Fails if the host does not suit. $1: kB that the package takes.
check() {
    [ -d /run/systemd/system ] || fail "it has no systemd: install by hand, with 'stackd install'"
    [ ! -e /snap/bin/docker ] ||
        fail "its Docker Engine is from snap, which hides files from it: 'snap remove docker'"
    if ! systemctl -q is-active docker.service; then
        for socket in /run/user/*/docker.sock; do
            [ ! -S "$socket" ] || fail "its Docker Engine is rootless: a node needs one of root"
        done
    fi
    state=$(docker info --format '{{.Swarm.LocalNodeState}}' 2>/dev/null) || state=
    [ -n "$state" ] || [ ! -e /var/lib/docker/swarm/docker-state.json ] || state=stopped
    [ "${state:-inactive}" = inactive ] ||
        fail "its Docker Engine is in swarm mode: run 'docker swarm leave' there first"
    case $(dockerd --version 2>/dev/null) in
        'Docker version 1'*) fail "its Docker Engine is too old: install 20.10 or newer" ;;
    esac
    [ -z "$(needed)" ] || has apt-get ||
        fail "it has no apt: install there first: $(needed | sed 's/docker.io/the Docker Engine/; $!s/$/,/' | xargs)"
    room /opt "$1"
    if has dockerd; then room /var/lib $(($1 + 100000)); else room /var/lib $(($1 + 600000)); fi
}

room() {
    free=$(df -Pk "$1" | awk 'NR == 2 { print $4 }')
    [ "${free:-$2}" -ge "$2" ] || fail "the disk of $1 has $((free / 1000)) MB free: $(($2 / 1000)) MB are needed"
}

# Prints the host's address for the cluster. $1: that of a node, $2: where ssh has arrived.
address() {
    has ip || fail "it has no 'ip': install iproute2"
    if [ -n "$1" ]; then
        source_to "$1" || fail "it has no route to the node $1"
    elif [ -n "$2" ] && ip -o address show to "$2" scope global | grep -qv ' tailscale'; then
        echo "$2"
    else # ssh came through a tunnel. These are addresses of documentation, and nothing is sent.
        source_to 192.0.2.1 || source_to 2001:db8::1 || fail "name its address: HOST=ADDRESS"
    fi
}

source_to() { ip -o route get "$1" 2>/dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p' | grep .; }

# Runs the program $2 with the argument $3, by the Python of the package $1 or else that of stackd.
python() {
    program=/proc/$(systemctl show -p MainPID --value stackd)/exe
    [ -z "$1" ] || for program in "$1"/python/bin/python3*; do break; done
    "$(readlink -f "$program")" -I -B -c "$2" "$3"
}

note() { mkdir -p $RECORD; echo "$2" >>"$RECORD/$1"; }

# ---- packages of the distribution

needed() {
    has dockerd || echo docker.io
    has nft || echo nftables
    has rsync || echo rsync
}

# Prints what is to be installed. A node does without the last ones, until it needs them.
missing() {
    has apt-get || return 0
    needed
    [ ! -e $RECORD/unfinished ] || cat $RECORD/unfinished
    has docker || echo docker-cli
    [ -s /etc/ssl/certs/ca-certificates.crt ] || echo ca-certificates # for registries
    [ -e /usr/share/zoneinfo/UTC ] || echo tzdata
    has restic || echo restic
    has wireguard-go || modprobe -qn wireguard 2>/dev/null || echo wireguard-go
    has apparmor_parser || ! grep -qs Y /sys/module/apparmor/parameters/enabled || echo apparmor
}

# apt and dpkg write into a file, so that they finish if the connection breaks. That of a failure stays.
quietly() {
    said=$(mktemp)
    "$@" </dev/null >"$said" 2>&1 && code=0 || code=$?
    [ "$code" = 0 ] || grep -m 2 -E '^E: |rror|No space' "$said" >&2 || tail -n 1 "$said" >&2
    [ "$code" = 0 ] || mv -f "$said" $APT_LOG || true
    rm -f "$said"
    return "$code"
}

# shellcheck disable=SC2086 # $install is a command with its arguments
install_packages() {
    quietly dpkg --configure -a
    # One source may be broken. Its errors come last, so that a shortened message still names a lock.
    if ! of_sources=$(quietly apt-get update 2>&1); then
        if echo "$of_sources" | grep -q "$APT_IS_LOCKED" || [ -z "$(apt-cache madison docker.io)" ]; then
            echo "$of_sources" >&2
            exit 1
        fi
    fi
    wanted=$(needed)
    for name; do [ -z "$(apt-cache madison "$name")" ] || wanted="$wanted $name"; done
    if ! has dockerd && [ ! -e $RECORD/engine ] && [ -z "$(ls -A /var/lib/docker 2>/dev/null)" ]; then
        note engine "$(cat $FORWARDING)"
        note redirects "$(cat $REDIRECTS)"
        note tables "$(nft list tables 2>/dev/null; iptables-save 2>/dev/null | sed -n 's/^\*/table ip /p')"
        has containerd || [ -e /var/lib/containerd ] || note containerd ours
        getent group docker >/dev/null || note group docker
    fi
    install="apt-get install -y --no-install-recommends --no-remove --no-upgrade $wanted"
    for name in $($install -s 2>/dev/null | awk '$1 == "Inst" && $3 !~ /^\[/ { print $2 }'); do
        dpkg-query -W -f '${Status}' "$name" 2>/dev/null | grep -q config-files || note packages "$name"
    done
    note unfinished "$wanted"
    quietly $install || { echo "$of_sources" >&2; exit 1; }
    rm $RECORD/unfinished
}

# ---- updates and reboots

ENGINE_PACKAGES='docker.io docker-cli docker-ce docker-ce-cli docker-ce-rootless-extras moby-engine moby-cli
containerd containerd.io moby-containerd'

check_apt() { has apt-get || fail "it has no apt: update it by hand, and leave out --update"; }

# Fails while another program installs packages.
check_apt_is_idle() { ! has apt-get || ! apt-get check 2>&1 | grep "$APT_IS_LOCKED" >&2; }

# Prints the installed packages of the engine with their major versions, as "docker-ce 5:28".
# shellcheck disable=SC2086 # a list of names
engine_majors() {
    dpkg-query -W -f '${db:Status-Status} ${Package} ${Version}\n' $ENGINE_PACKAGES 2>/dev/null |
        sed -n 's/^installed \([^ ]*\) \([0-9:]*\).*/\1 \2/p'
}

# Runs apt's upgrade, which removes nothing and keeps edited configuration files.
# $1: "hold" keeps the engine in its major version, and "keep" as it is, for this call only.
# Then options of apt.
upgrade() {
    pins=/run/stackyard-apt-preferences
    cat /etc/apt/preferences >$pins 2>/dev/null || true
    engine_majors | while read -r name major; do
        installed=$(dpkg-query -W -f '${Version}' "$name")
        apt-cache madison "$name" | while read -r _ _ version _; do
            case $1 in
                keep) [ "$version" = "$installed" ] ;;
                hold) [ "${version%%[!0-9:]*}" = "$major" ] ;;
            esac || printf '\n\nPackage: %s\nPin: version %s\nPin-Priority: -1\n' "$name" "$version"
        done
    done >>$pins
    shift
    apt-get upgrade -y --with-new-pkgs -o Dir::Etc::Preferences=$pins \
        -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
}

# Prints "update NAME" for each package, and "kept NAME" for those that apt keeps back. $1: as for upgrade.
list_updates() {
    plan=$(upgrade "$1" --simulate)
    echo "$plan" | awk '
        $1 == "Inst" { print "update", $2 }
        !/^ / { is_kept = /kept back:$/; next }
        is_kept { for (n = 1; n <= NF; n++) print "kept", $n }'
}

# Prints the same, and "held NAME VERSION" for a new engine. $1: as for upgrade.
download_updates() {
    rm -f $APT_LOG
    quietly apt-get update -o APT::Update::Error-Mode=any
    quietly upgrade "$1" --download-only
    list_updates "$1"
    [ "$1" != hold ] || engine_majors | while read -r name major; do
        version=$(apt-cache policy "$name" | awk '$1 == "Candidate:" { print $2 }')
        [ "${version%%[!0-9:]*}" = "$major" ] || echo "held $name $version"
    done
}

# $1: as for upgrade.
install_updates() {
    quietly dpkg --force-confdef --force-confold --configure -a
    quietly upgrade "$1"
}

# Prints the last lines that a failing package has written, or else apt, and where the rest is.
explain_apt_failure() {
    [ -e $APT_LOG ] || return 0
    tr -d '\r' <$APT_LOG | awk '
        /^(Setting up|Preparing to unpack|Processing triggers for|Removing) / { first = count + 1 }
        NF { lines[++count] = $0 }
        /^dpkg: error processing/ { getline; lines[++count] = $0; exit }
        END { for (n = first ? first : 1; n <= count; n++) print "apt: " lines[n] }' | tail -n 12
    echo "all of apt's output is in $APT_LOG"
}

# Removes apt's downloads, and the kernels that apt calls unneeded. Prints "removed NAME" for those.
# shellcheck disable=SC2086 # $old is a list of names
remove_leftovers() {
    rm -f $APT_LOG
    quietly apt-get clean
    old=$(apt-get --simulate autoremove | awk -v running="$(uname -r)" '
        $1 == "Remv" && $2 ~ /^linux-.*-[0-9]+\.[0-9]+/ && !index($2, running) { print $2 }')
    [ -z "$old" ] || quietly apt-get -y purge $old
    for name in $old; do echo "removed $name"; done
}

boot_id() {
    [ "$(systemctl is-system-running)" != stopping ] || fail "it is shutting down"
    cat /proc/sys/kernel/random/boot_id
}

# Refuses new connections from other machines to the ports 80 and 443, whether a task or the host
# serves them. That ends with the next boot, or after $1 seconds.
refuse_visitors() {
    nft -f - <<RULES
table inet stackyard_reboot
delete table inet stackyard_reboot
table inet stackyard_reboot {
    set ports { type inet_service; timeout ${1}s; elements = { 80, 443 }; }
    chain refuse {
        iifname "lo" return
        iifname "docker*" return
        iifname "br-*" return
        meta l4proto tcp ct state new ct original proto-dst @ports reject with tcp reset
    }
    chain input { type filter hook input priority -2; jump refuse; }
    chain forward { type filter hook forward priority -2; ct status dnat jump refuse; }
}
RULES
}

admit_visitors() { nft 'add table inet stackyard_reboot; delete table inet stackyard_reboot'; }

# ---- the node

# $1: the directory of the package.
install_node() {
    systemctl reset-failed docker.service docker.socket 2>/dev/null || true
    systemctl -q enable --now docker.service || fail "the Docker Engine does not start: see 'journalctl -u docker'"
    [ -e $RECORD/close-wait ] || [ ! -e $CLOSE_WAIT ] || note close-wait "$(cat $CLOSE_WAIT)"
    said=$("$1/bin/stackd" install 2>&1) || { echo "$said" >&2; exit 1; }
    echo "$said" | grep '^warning: ' || true
}

# Lets the user who logged in reach the API without a password, and prints the file if that is new.
allow_login() {
    line="#$SUDO_UID ALL=(root) NOPASSWD: $(unset -f stack; command -v stack) system dial-stdio"
    if grep -qsxF "$line" $SUDOERS; then return; fi
    { cat $SUDOERS 2>/dev/null || true; echo "$line"; } >$SUDOERS.new # sudo skips names with a dot
    chmod 440 $SUDOERS.new
    visudo -qcf $SUDOERS.new >&2 || { rm $SUDOERS.new; fail "sudo does not accept: $line"; }
    mv $SUDOERS.new $SUDOERS
    echo $SUDOERS
}

# Prints the volumes that have files: name, kB, and 1 if it is a stack's.
volumes() {
    for name in $(docker volume ls -q --filter driver=local 2>/dev/null); do
        docker volume inspect --format '{{.Name}} {{index .Labels "com.docker.stack.namespace" | len}} {{.Mountpoint}}' "$name" 2>/dev/null ||
            docker volume inspect --format '{{.Name}} 0 {{.Mountpoint}}' "$name"
    done | while read -r name of_stack directory; do
        [ -n "$(ls -A "$directory")" ] || continue
        echo "$name $(du -sk "$directory/" | cut -f 1) $((of_stack > 0))"
    done
}

# Removes some volumes. Prints the directories that they had taken over, which stay as they are.
remove_volumes() {
    for name; do
        data=$(docker volume inspect --format '{{.Mountpoint}}' "$name" 2>/dev/null) || continue
        # A slow node leaves the cluster before it has removed the containers of its tasks.
        docker ps -aq --filter "volume=$name" --filter label=com.stackyard.cluster | xargs -r docker rm -f >/dev/null
        # The engine refuses to remove a volume whose data is a link, and one that a container has.
        if [ -L "$data" ] && [ -z "$(docker ps -aq --filter "volume=$name")" ]; then
            readlink "$data"
            rm "$data"
        fi
    done
    docker volume rm -f "$@" >/dev/null
}

engine_directory() {
    root=$(docker info --format '{{.DockerRootDir}}' 2>/dev/null) || root=
    echo "${root:-$ENGINE_DATA}"
}

backups_directory() {
    echo "$(engine_directory)/stackyard-copies"
}

# Prints the volumes of other nodes of which the host has a complete backup.
backups() {
    for backup in "$(backups_directory)"/*/*; do [ ! -d "$backup" ] || basename "${backup%/*}"; done
}

# Removes the backups of some volumes, and with the last one what is left of unfinished ones.
remove_backups() {
    top=$(backups_directory)
    for name; do
        case $name in '' | .* | */*) ;; *) rm -rf --one-file-system "${top:?}/$name" ;; esac
    done
    [ -n "$(backups)" ] || rm -rf --one-file-system "$top"
}

# Takes back what was done for a host that has not joined: $1 is the directory of the package.
withdraw() {
    close_firewall
    grep -qsF "$1/" /etc/systemd/system/stackd.service || rm -rf "$1"
}

# A slow node leaves the cluster before it has removed its containers and networks. Volumes stay.
finish_leaving() {
    of_cluster=label=com.stackyard.cluster
    docker ps -aq --filter $of_cluster 2>/dev/null | xargs -r docker rm -f >/dev/null
    docker network prune -f --filter $of_cluster >/dev/null 2>&1 || true # the engine may be stopped
}

# Removes Stackyard from a host that is in no cluster.
uninstall() {
    if has stackd; then
        finish_leaving # while the driver of the networks still runs
        if ! said=$(stackd uninstall --purge --yes 2>&1); then
            echo "$said" >&2
            exit 1
        fi
        echo "$said" | grep '^warning: ' || true
        echo "$said" | grep '^The package itself stays' | grep -v ' /opt/stackyard-' || true
    fi
    close_firewall
    [ ! -e $RECORD/close-wait ] || cat $RECORD/close-wait >$CLOSE_WAIT || true
    rm -rf $APT_LOG $SUDOERS $SUDOERS.demoted /opt/.stackyard-new.*
    rm -rf --one-file-system "$(engine_directory)/stackyard-logs" "$(engine_directory)/stackyard-spare"
    for directory in /opt/stackyard-*; do [ ! -e "$directory/release.json" ] || rm -rf "$directory"; done
    find /run/netns /run/wireguard /run/stackyard -xdev -type d -empty -delete 2>/dev/null || true
    # Files are looked at too, as the engine may not answer.
    if { [ -e $RECORD/engine ] || grep -qsx docker.io $RECORD/packages; } && {
        docker ps -aq || true
        volumes
        backups
        find /var/lib/docker/containers /var/lib/docker/volumes/*/_data -mindepth 1 -maxdepth 1 || true
    } 2>/dev/null | grep -q .; then
        echo "the Docker Engine stays, as it has containers, volumes or backups"
        return
    fi
    remove_packages
    rm -rf $RECORD
}

# shellcheck disable=SC2013,SC2086 # $ours and $table are lists of words
remove_packages() {
    ours=$(for name in $(sort -u $RECORD/packages 2>/dev/null); do
        if dpkg-query -W "$name" >/dev/null 2>&1; then echo "$name"; fi
    done)
    if [ -n "$ours" ] && apt-get -s purge $ours | awk '$1 == "Purg" { print $2 }' | grep -qvxF "$ours"; then
        echo "these packages stay, as others need them now:" $ours
        return
    fi
    [ ! -e $RECORD/engine ] || ! has dockerd || stop_engine
    if has nft && [ -e $RECORD/tables ]; then # iptables leaves its tables behind, without rules
        nft list tables | grep -vxFf $RECORD/tables | while read -r table; do
            nft list $table 2>/dev/null | grep -qvE '^\s*(table |chain |type .*policy accept|}|$)' || nft delete $table
        done
    fi
    [ -z "$ours" ] || quietly apt-get -y purge $ours
    if [ -e $RECORD/engine ]; then
        rm -rf --one-file-system /var/lib/docker /run/docker /run/docker.sock 2>/dev/null || true
        [ ! -e $RECORD/containerd ] || rm -rf --one-file-system /var/lib/containerd /run/containerd 2>/dev/null || true
        rm -f /etc/docker/key.json
        rmdir /etc/docker /etc/cni/net.d /etc/cni /opt/containerd/* /opt/containerd 2>/dev/null || true
    fi
    [ ! -e $RECORD/group ] || groupdel docker || true
}

# The engine leaves its bridge, its rules and forwarding behind.
stop_engine() {
    docker network prune -f >/dev/null 2>&1 || true
    systemctl stop docker.socket docker.service || ! systemctl -q is-active docker
    [ ! -e $RECORD/containerd ] || systemctl stop containerd.service || true
    cat $RECORD/engine >$FORWARDING
    [ ! -e $RECORD/redirects ] || cat $RECORD/redirects >$REDIRECTS
    if has firewall-cmd && firewall-cmd -q --state; then
        firewall-cmd -q --zone docker --remove-interface docker0 || true
        firewall-cmd -q --permanent --delete-policy docker-forwarding || true
        firewall-cmd -q --permanent --delete-zone docker || true
        rm -f /etc/firewalld/zones/docker.xml.old /etc/firewalld/policies/docker-forwarding.xml.old
    fi
    ip link delete docker0 2>/dev/null || true
    for tables in iptables ip6tables; do
        rules=$($tables-save 2>/dev/null | grep -vE 'DOCKER|docker0') || continue
        if [ "$(cat $RECORD/engine)" = 0 ] && ! echo "$rules" | grep -q '^-A FORWARD'; then
            rules=$(echo "$rules" | sed 's/^:FORWARD DROP/:FORWARD ACCEPT/')
        fi
        echo "$rules" | $tables-restore
    done
}
