"""A gallery that keeps a row for each picture in PostgreSQL, and the picture in an S3 bucket.

It knows nothing about replication. It has time limits, and keeps no state of its own.
"""

import functools
import os
import uuid
from contextlib import closing
from http import HTTPStatus

import boto3
import psycopg2
from botocore.client import BaseClient
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from flask import Flask, Response, abort, redirect, render_template_string, request

BUCKET = "uploads"
MAX_UPLOAD_BYTES = 20_000_000
PAGE = """<!doctype html>
<title>Gallery</title>
<form action="/pictures" method="post" enctype="multipart/form-data">
  <input type="file" name="picture" accept="image/*" required> <button>Upload</button>
</form>
{% for id, title in pictures %}
<img src="/pictures/{{ id }}" alt="{{ title }}" height="160">
{% endfor %}
"""

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = MAX_UPLOAD_BYTES


@functools.cache
def s3() -> BaseClient:
    return boto3.Session().client("s3", config=Config(connect_timeout=2, read_timeout=10))


def query(statement: str, *values: str) -> list[tuple[str, ...]]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


@app.cli.command()
def migrate() -> None:
    query(
        "create table if not exists pictures"
        " (id uuid primary key, title text not null, added timestamptz not null default now())"
    )


@app.get("/")
def show_gallery() -> str:
    pictures = query("select id, title from pictures order by added desc limit 50")
    return render_template_string(PAGE, pictures=pictures)


@app.post("/pictures")
def add_picture() -> Response:
    """Store the file before its row, so that no row names a missing file."""
    picture = request.files["picture"]
    key = str(uuid.uuid4())
    s3().put_object(Bucket=BUCKET, Key=key, Body=picture.read())
    query("insert into pictures (id, title) values (%s, %s)", key, picture.filename)
    return redirect(f"/#{key}", HTTPStatus.SEE_OTHER)


@app.get("/pictures/<uuid:key>")
def show_picture(key: uuid.UUID) -> Response:
    if not query("select title from pictures where id = %s", str(key)):
        abort(HTTPStatus.NOT_FOUND)
    content = s3().get_object(Bucket=BUCKET, Key=str(key))["Body"].read()
    return Response(content, mimetype="application/octet-stream")


@app.get("/health")
def show_health() -> str:
    s3()  # which takes a moment the first time
    return "ok\n"


@app.errorhandler(psycopg2.OperationalError)
@app.errorhandler(BotoCoreError)
@app.errorhandler(ClientError)
def report_outage(error: Exception) -> tuple[str, int]:
    app.logger.error("%s", error)
    return (
        f"Please try again in a moment ({type(error).__name__}).\n",
        HTTPStatus.SERVICE_UNAVAILABLE,
    )
