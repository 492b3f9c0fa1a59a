"""Stores notes in PostgreSQL: POST adds one, and GET lists them."""

from flask import Flask, request

from database import transaction

app = Flask(__name__)


@app.get("/health")
def health():
    # The database is not checked: restarting this task would not repair it.
    return "ok"


@app.get("/")
def list_notes():
    with transaction() as cursor:
        cursor.execute("SELECT * FROM notes ORDER BY id")
        return cursor.fetchall()


@app.post("/")
def add_note():
    with transaction() as cursor:
        cursor.execute("INSERT INTO notes (text) VALUES (%s) RETURNING *", [request.form["text"]])
        return cursor.fetchone(), 201
