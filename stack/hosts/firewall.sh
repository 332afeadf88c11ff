# shellcheck shell=sh
# The steps that open and close a host's firewall: ufw, firewalld, or the saved rules of iptables.
# steps.py sends them together with steps.sh, which has $RECORD and 'note'.
# shellcheck disable=SC2086 # $RECORD has no spaces, and ufw and iptables take a rule as several words

# Opens ports to some addresses, and prints the firewall's name if that was new.
# $1: the host's own address, $2: ports as 2377/tcp, then the addresses.
# "any" stands for all addresses, unless the owner has a rule for the port, which may be narrower.
open_firewall() {
    own=$1 ports=$2
    shift 2
    if has ufw && ufw status | grep -q '^Status: active'; then
        kind=ufw zone=- rules=$(ufw show added)
    elif has firewall-cmd && firewall-cmd -q --state; then
        device=$(ip -o address show to "$own" | awk '{ print $2; exit }')
        zone=$(firewall-cmd --get-zone-of-interface "$device" 2>/dev/null) || zone=$(firewall-cmd --get-default-zone)
        kind=firewalld rules=$(firewall-cmd --zone "$zone" --list-rich-rules)
        [ -e "/etc/firewalld/zones/$zone.xml" ] || [ -e "$RECORD/zone-$zone" ] ||
            note "zone-$zone" "$(firewall-cmd --permanent --zone "$zone" --list-all)"
    else
        case $own in *:*) kind=ip6tables ;; *) kind=iptables ;; esac
        # Rules that are not saved there would be gone after a reboot, so others stay the owner's.
        sed -n '/^\*filter/,/^COMMIT/p' "$(saved_rules $kind)" 2>/dev/null | closes_input || return 0
        rules=$($kind -w -S 2>/dev/null) || return 0
        echo "$rules" | closes_input || return 0
        zone=-
    fi
    for peer; do
        case $kind-$peer in iptables-*:* | ip6tables-*.*) continue ;; esac # the port test refuses it
        for port in $ports; do
            if echo "$rules" | grep -qF "$(rule $kind "$peer" "$port")"; then continue; fi
            if [ "$peer" = any ] && echo "$rules" | grep -qE "[ \",]${port%/*}([ \",/]|$)"; then continue; fi
            note firewall "$peer $port $kind $zone"
            change_rule add "$peer" "$port" $kind "$zone"
            echo $kind
        done
    done
}

# Prints the addresses for which open_firewall has made rules.
opened_addresses() { [ ! -e $RECORD/firewall ] || cut -d ' ' -f 1 $RECORD/firewall; }

# Removes the rules that open_firewall has made for some addresses, or for all.
close_firewall() {
    [ -d $RECORD ] || return 0
    touch $RECORD/firewall
    sort -u $RECORD/firewall | while read -r peer port kind zone; do
        case " ${*:-$peer} " in *" $peer "*) ;; *) continue ;; esac
        change_rule remove "$peer" "$port" "$kind" "$zone" </dev/null
        sed -i "\|^$peer $port |d" $RECORD/firewall
    done
    [ ! -s $RECORD/firewall ] || return 0
    for file in "$RECORD"/zone-*; do # a zone that is as it came needs no file of its own
        zone=${file##*/zone-}
        if [ -e "$file" ] && [ "$(firewall-cmd --permanent --zone "$zone" --list-all)" = "$(cat "$file")" ]; then
            firewall-cmd -q --permanent --load-zone-defaults "$zone" || true
            rm -f "/etc/firewalld/zones/$zone.xml.old"
        fi
    done
    rm -f $RECORD/firewall "$RECORD"/zone-*
    rmdir $RECORD 2>/dev/null || true
}

rule() {
    case $2 in *:*) family=ipv6 ;; *) family=ipv4 ;; esac
    case $1-$2 in
        ufw-*) echo "allow from $2 to any port ${3%/*} proto ${3#*/}" ;;
        ip*tables-any) echo "INPUT $(accepting "$3")" ;;
        iptables-*) echo "INPUT -s $2/32 $(accepting "$3")" ;;
        ip6tables-*) echo "INPUT -s $2/128 $(accepting "$3")" ;;
        *-any) echo "rule port port=\"${3%/*}\" protocol=\"${3#*/}\" accept" ;;
        *) echo "rule family=\"$family\" source address=\"$2\" port port=\"${3%/*}\" protocol=\"${3#*/}\" accept" ;;
    esac
}

change_rule() {
    text=$(rule "$4" "$2" "$3")
    case $4-$1 in
        ufw-add) ufw $text comment stackyard ;;
        ufw-remove) ! has ufw || ufw delete $text ;;
        ip*tables-add) add_to_iptables "$4" "$text" ;;
        ip*tables-remove) remove_from_iptables "$4" "$text" ;;
        *) # not by a reload, which drops the rules of others
            if has firewall-cmd && firewall-cmd -q --state; then
                firewall-cmd -q --zone "$5" "--$1-rich-rule" "$text"
                firewall-cmd -q --permanent --zone "$5" "--$1-rich-rule" "$text"
            elif has firewall-offline-cmd; then
                firewall-offline-cmd --zone "$5" "--$1-rich-rule" "$text"
            fi ;;
    esac >/dev/null
}

# ---- plain iptables, as on Oracle Cloud's Ubuntu

# Prints the file that netfilter-persistent loads at each boot. $1: iptables or ip6tables.
saved_rules() {
    if [ "$1" = iptables ]; then echo /etc/iptables/rules.v4; else echo /etc/iptables/rules.v6; fi
}

# Succeeds if the rules on standard input refuse all that they have not accepted.
closes_input() { grep -qE '^(:|-P )INPUT DROP|-A INPUT -j (DROP|REJECT)'; }

# Prints the end of a rule for the port $1 as iptables does, so that it is found after a new save.
accepting() { echo "-p ${1#*/} -m ${1#*/} --dport ${1%/*} -m comment --comment stackyard -j ACCEPT"; }

# Puts the rule $2 first. The file is edited, as a save would include the rules of the engine.
add_to_iptables() {
    file=$(saved_rules "$1")
    if ! grep -qF -- "-A $2" "$file"; then
        line=$(awk '/^\*filter/ { inside = 1 } inside && /^[^#]*-A |^COMMIT/ { print NR; exit }' "$file")
        sed -i --follow-symlinks "${line}i -A $2" "$file"
        sync "$file"
    fi
    "$1" -w -I $2
}

remove_from_iptables() {
    file=$(saved_rules "$1")
    [ ! -e "$file" ] || sed -i --follow-symlinks "\|-A $2\$|d" "$file"
    while "$1" -w -C $2 2>/dev/null; do "$1" -w -D $2; done
}
