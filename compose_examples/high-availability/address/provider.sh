# shellcheck shell=sh
# How the address is read and moved: here a DNS record, by dynamic updates (RFC 2136). For another
# provider or a floating address, call its own tool in these two functions. Both need a time limit.

# Print the current target. Fail if the provider does not answer.
read_target() {
    kdig +short +timeout=2 +retry=0 "@$DNS_SERVER" "$DNS_NAME" A
}

# Make $1 the target. The server applies both lines or neither, so the name never lacks an address.
set_target() {
    knsupdate -t 3 -r 1 <<END
server $DNS_SERVER
key $DNS_KEY
zone $DNS_ZONE.
delete $DNS_NAME. A
add $DNS_NAME. $DNS_TTL A $1
send
END
}
