FROM stackyard/django:1
ENV DJANGO_SETTINGS_MODULE=shop.settings
WORKDIR /app
COPY shop shop
