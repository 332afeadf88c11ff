services:
  db:
    image: stackyard/mariadb:1
    restart: always
    environment:
      MARIADB_ROOT_PASSWORD: only-for-tests
      MARIADB_DATABASE: wordpress
    volumes:
      - db_data:/var/lib/mysql
    healthcheck:
      test: mariadb -h db -u root -p$$MARIADB_ROOT_PASSWORD -e "select 1"
      interval: 10s
      retries: 10
  wordpress:
    image: stackyard/wordpress:1
    restart: always
    depends_on:
      db:
        condition: service_healthy
    ports:
      - "80"
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: root
      WORDPRESS_DB_PASSWORD: only-for-tests
    volumes:
      - {type: bind, source: ./wp-content, target: /var/www/html/wp-content, x-stack: {backups: 1}}
    healthcheck:
      test: wget -q -O /dev/null http://wordpress/wp-login.php
      interval: 10s
      retries: 10

volumes:
  db_data:
    x-stack: {backups: 1}
