# A bad release: the web server crashes, because a setting that it needs is gone.

services:
  web:
    environment:
      RELEASE: 3
      DATABASE_URL: !reset null
