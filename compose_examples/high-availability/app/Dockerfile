FROM debian:13-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends curl gunicorn python3-boto3 python3-flask python3-psycopg2 \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /app
COPY gallery.py .
USER nobody
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "--threads", "16", "gallery:app"]
