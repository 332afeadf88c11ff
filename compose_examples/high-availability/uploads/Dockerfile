FROM debian:13-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends python3 rclone \
    && rm -rf /var/lib/apt/lists/*
COPY garage_setup.py /usr/local/lib/
CMD ["python3", "-u", "/usr/local/lib/garage_setup.py"]
