# Without internet access, set BASE to an image that already has the dependencies.
ARG BASE=dependencies

FROM python:3.13-slim AS dependencies
RUN pip install --no-cache-dir flask==3.1.* gunicorn==23.* psycopg2-binary==2.9.*

FROM $BASE
WORKDIR /app
COPY . .
USER nobody
# With --preload, a broken application exits before it listens, so it never receives a request.
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "--preload", "--threads", "4", "app:app"]
