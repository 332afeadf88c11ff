#!/bin/sh
# Start an application as its official image does; scripts/build-test-image puts this into the images.
#
# Root gives the data directory to the server's user, and becomes that user.
set -eu

# become USER DIRECTORY COMMAND...
become() {
    user=$1 directory=$2
    shift 2
    if [ "$(id -u)" = 0 ]; then
        chown -R "$user" "$directory"
        exec busybox start-stop-daemon -S -c "$user" -p /none -x "$0" -- "$@"
    fi
}

# An empty volume gets the program's files, and settings with new keys for logins.
set_up_wordpress() {
    # Debian links some libraries of other packages, not all of which the image has.
    cp -RL /usr/share/wordpress/. . 2>/dev/null || [ -e wp-settings.php ]
    {
        echo "<?php"
        for name in HOST NAME USER PASSWORD; do
            echo "define('DB_$name', getenv('WORDPRESS_DB_$name'));"
        done
        for name in AUTH_KEY LOGGED_IN_KEY NONCE_KEY; do
            echo "define('$name', '$(head -c 64 /dev/urandom | sha256sum | cut -c 1-64)');"
        done
        echo "\$table_prefix = 'wp_';"
        echo "require_once ABSPATH . 'wp-settings.php';"
    } >wp-config.php
    chown -R www-data:www-data .
}

case $1 in
rabbitmq-server) become rabbitmq /var/lib/rabbitmq "$@" ;;
mongod) become mongodb /data "$@" ;;
python3) become app /app "$@" ;;
mosquitto) chown -R mosquitto:mosquitto /mosquitto || true ;;
apache2)
    [ -e index.php ] || set_up_wordpress
    rm -f /run/apache2.pid
    ;;
esac
exec "$@"
