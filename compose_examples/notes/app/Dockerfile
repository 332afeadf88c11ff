FROM python:3.11
RUN pip install --no-cache-dir psycopg2
WORKDIR /app
COPY app.py .
EXPOSE 8000
CMD ["python3", "app.py"]
